package doctor

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"millrace/fuse"
	"millrace/gateway/health"
	"millrace/internal/size"
	"millrace/launch"
	"millrace/tier"
)

func newSection() *section {
	return &section{exam: &exam{Settings: launch.DefaultSettings()}}
}

// the returns the finding of a check, which must be the only one of its name.
func (s *section) the(t *testing.T, check string) health.Finding {
	t.Helper()
	var found []health.Finding
	for _, f := range s.Findings {
		if f.Check == check {
			found = append(found, f)
		}
	}
	if len(found) != 1 {
		t.Fatalf("%d findings of %q in %+v", len(found), check, s.Findings)
	}
	return found[0]
}

func TestDoctorWorst(t *testing.T) {
	for _, tc := range []struct {
		states string
		want   string
	}{
		{"", health.OK}, {"ok ok", health.OK}, {"ok warning ok", health.Warning}, {"warning problem ok", health.Problem},
	} {
		s := newSection()
		for state := range strings.FieldsSeq(tc.states) {
			s.Findings.Add(state, "x", "", "")
		}
		if got := Worst(s.Findings); got != tc.want {
			t.Errorf("%q: %s, want %s", tc.states, got, tc.want)
		}
	}
}

func TestKernelVersion(t *testing.T) {
	for release, want := range map[string][3]int{
		"6.9.3-amd64": {6, 9, 1}, "5.15.0-100-generic": {5, 15, 1}, "6.18": {6, 18, 1}, "": {}, "x.y": {},
	} {
		major, minor, ok := kernelVersion(release)
		if ok != (want[2] == 1) || ok && (major != want[0] || minor != want[1]) {
			t.Errorf("%q: %d.%d, %v", release, major, minor, ok)
		}
	}
}

func TestCacheFS(t *testing.T) {
	for magic, suits := range map[int64]bool{
		unix.EXT4_SUPER_MAGIC: true, unix.TMPFS_MAGIC: true, unix.XFS_SUPER_MAGIC: true, 0x1234: true,
		unix.OVERLAYFS_SUPER_MAGIC: false, unix.NFS_SUPER_MAGIC: false, 0x65735546: false,
	} {
		if got := cacheFSOf(magic); (got.drawback == "") != suits || got.name == "" {
			t.Errorf("%#x: %+v", magic, got)
		}
	}
}

// TestDoctorCaches: directories that can be used, and that cannot.
func TestDoctorCaches(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	cache := func(dir string, capacity size.Bytes) tier.Config {
		c := tier.DefaultConfig()
		c.Dir, c.Capacity = dir, capacity
		return c
	}
	for _, tc := range []struct {
		name, state string
		c           tier.Config
	}{
		{"there", health.OK, cache(dir, 1<<20)},
		{"not yet there", health.OK, cache(filepath.Join(dir, "a/b"), 1<<20)},
		{"too large", health.Warning, cache(dir, 1<<60)},
		{"a file", health.Problem, cache(file, 1<<20)},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := newSection()
			s.checkCache(tc.c)
			if f := s.the(t, "cache "+tc.c.Dir); f.State != tc.state || (f.Advice == "") != (f.State == health.OK) {
				t.Fatalf("%+v", f)
			}
		})
	}
}

func TestDoctorOpens(t *testing.T) {
	const metrics = `# HELP millrace_fuse_opens_total Opened files
# TYPE millrace_fuse_opens_total counter
millrace_fuse_opens_total{mode="copy",reason="empty"} 0
millrace_fuse_opens_total{mode="copy",reason="not_cached"} 12
millrace_fuse_opens_total{mode="copy",reason="not_offered"} %d
millrace_fuse_opens_total{mode="passthrough",reason="complete"} 1.5e+06
millrace_fuse_opens_total_of_another 7
`
	want := map[openKind]int64{
		{"copy", "not_cached"}: 12, {"copy", "not_offered"}: 3, {"passthrough", "complete"}: 1_500_000,
	}
	if diff := cmp.Diff(want, opensOf(fmt.Sprintf(metrics, 3)), cmp.AllowUnexported(openKind{})); diff != "" {
		t.Fatal(diff)
	}
	for refused, state := range map[int]string{0: health.OK, 3: health.Warning} {
		s := newSection()
		s.reportOpens("mount /m", "/", opensOf(fmt.Sprintf(metrics, refused)))
		f := s.the(t, "mount /m")
		if f.State != state || !strings.Contains(f.Detail, "1500000 by passthrough, 12 copied since they were not wholly cached") {
			t.Errorf("%+v", f)
		}
	}
}

// TestDoctorMount finds a mount's counters by its data directory, or by that
// of an `up`.
func TestDoctorMount(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, `millrace_fuse_opens_total{mode="copy",reason="switched_off"} 5`)
	}))
	defer server.Close()
	address := strings.TrimPrefix(server.URL, "http://")
	point, dir := t.TempDir(), t.TempDir()
	write := func(dir string) {
		t.Helper()
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		text := fmt.Sprintf(`{"mount-0":{"http":%q},"master-0":{"grpc":"127.0.0.1:1"}}`, address)
		if err := os.WriteFile(filepath.Join(dir, "addresses.json"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	escaped := url.PathEscape(strings.TrimPrefix(point, "/"))
	write(filepath.Join(dir, "mounts", escaped))
	write(filepath.Join(dir, "up"))
	for name, set := range map[string]func(s *section){
		"of the configuration": func(s *section) { s.Settings.FUSE.DataDir = filepath.Join(dir, "mounts") },
		"of mounts":            func(s *section) { s.DataDirs = []string{filepath.Join(dir, "mounts")} },
		"of up":                func(s *section) { s.DataDirs = []string{dir, filepath.Join(dir, "up")} },
	} {
		s := newSection()
		set(s)
		s.checkMount(t.Context(), fuse.Place{MountPoint: point, Path: "/", Masters: []string{"127.0.0.1:1"}})
		if f := s.the(t, "mount "+point); f.State != health.Warning || !strings.Contains(f.Detail, "5 copied since passthrough is switched off") {
			t.Errorf("%s: %+v", name, f)
		}
	}
	s := newSection()
	s.DataDirs = []string{filepath.Join(dir, "up")} // another cluster's
	s.Settings.FUSE.DataDir, s.Settings.Master.DataDir = dir, dir
	s.checkMount(t.Context(), fuse.Place{MountPoint: point, Path: "/", Masters: []string{"127.0.0.1:2"}})
	if f := s.the(t, "mount "+point); !strings.Contains(f.Detail, "is not known") {
		t.Errorf("%+v", f)
	}
}

// TestDoctorOpenFiles: doctor warns where `up` with a mount does.
func TestDoctorOpenFiles(t *testing.T) {
	var was unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &was); err != nil {
		t.Fatal(err)
	}
	limit := unix.Rlimit{Cur: 4*launch.FewFiles - 4, Max: was.Max}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Skipf("the limit of open files: %v", err)
	}
	defer func() {
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &was); err != nil {
			t.Error(err)
		}
	}()
	s := newSection()
	s.checkOpenFiles(nil)
	if f := s.the(t, "open files"); f.State != health.Warning || f.Advice != launch.MoreFiles {
		t.Errorf("of %d files: %+v", limit.Cur, f)
	}
}
