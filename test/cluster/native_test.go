package cluster

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// ownSegment is the size of a file that gets a segment of its own, and is not cached by its commit.
const ownSegment = 5<<20 + 1

// native is a cluster with a native under-store at /scratch. Each worker is a host.
type native struct {
	writing

	segments string // the workers' durable_dir
}

// prepareNative starts nothing. change may be nil.
func prepareNative(t *testing.T, masters, workers int, change func(*Config)) *native {
	t.Helper()
	dir, err := os.MkdirTemp("/var/tmp", "millrace") //nolint:usetesting // t.TempDir may be a tmpfs, which is refused
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(dir)) })
	n := &native{segments: filepath.Join(dir, "segments")}
	n.Cluster = prepare(t, masters, workers, func(cfg *Config) {
		cfg.Hosts, cfg.WorkerTOML = true, fmt.Sprintf("durable_dir = %q\n", n.segments)
		if change != nil {
			change(cfg)
		}
	})
	return n
}

// begin starts the cluster, and binds /scratch with these options.
func (n *native) begin(t *testing.T, options ...string) *native {
	t.Helper()
	must.OK(t, n.Start(bounded(t)))
	n.bind(t, "/scratch", options...)
	return n
}

func (n *native) bind(t *testing.T, at string, options ...string) {
	t.Helper()
	n.addUFS(t, at, "native:", nil, options...)
}

// mountOn starts a mount on the host of a worker.
func (n *native) mountOn(t *testing.T, worker int) *Process {
	t.Helper()
	testenv.Require(t, testenv.Fuse)
	m, err := n.AddMount()
	must.OK(t, err)
	m.Setenv("MILLRACE_CLUSTER_HOST_ID=" + n.Workers()[worker].Name)
	launch(t, m)
	return m
}

// segmentsWith returns the files of the segments that have the first bytes of data.
func (n *native) segmentsWith(t *testing.T, data []byte) []string {
	t.Helper()
	var files []string
	piece := make([]byte, 1<<20)
	eventually(t, "a segment has the file's bytes", func() bool { // those of a small write come later
		must.OK(t, filepath.WalkDir(n.segments, func(p string, _ fs.DirEntry, _ error) error {
			f, err := os.Open(p)
			if err != nil {
				return nil // others are deleted meanwhile
			}
			defer f.Close()
			for at, n := int64(0), len(piece); n == len(piece); at += int64(n - 64) {
				if n, _ = f.ReadAt(piece, at); bytes.Contains(piece[:n], data[:64]) {
					files = append(files, p)
					break
				}
			}
			return nil
		}))
		return len(files) > 0
	})
	return files
}

func anyExists(files []string) bool {
	return slices.ContainsFunc(files, func(p string) bool { return unix.Access(p, unix.F_OK) == nil })
}

func awaitDeleted(t *testing.T, segments []string) {
	t.Helper()
	must.Eventually(t, "the segments of a removed file are deleted", func() bool { return !anyExists(segments) })
}

func putFile(t *testing.T, path string, data []byte) {
	t.Helper()
	must.OK(t, os.WriteFile(path, data, 0o644))
}

func openFile(t *testing.T, path string, flags int) *os.File {
	t.Helper()
	f, err := os.OpenFile(path, flags, 0o644)
	must.OK(t, err)
	t.Cleanup(func() { _ = f.Close() })
	return f
}

func wantBytes(t *testing.T, f io.ReaderAt, want []byte) {
	t.Helper()
	must.OK(t, yields(fromStart(f), want))
}

func wantFile(t *testing.T, path string, want []byte) {
	t.Helper()
	must.OK(t, fileHas(path, want))
}

func wantPath(t *testing.T, cl *client.Client, path string, want []byte) {
	t.Helper()
	must.OK(t, pathHas(bounded(t), cl, path, want))
}

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func (n *native) refuses(t *testing.T, why string, args ...string) {
	t.Helper()
	if _, err := n.Run(t.Context(), args...); err == nil || !strings.Contains(err.Error(), why) {
		t.Fatalf("%v = %v, want a refusal with %q", args, err, why)
	}
}

// twoHosts is one directory of /scratch as the mounts of two hosts show it.
type twoHosts struct {
	*native

	dir, a, b string // in the namespace, and in each mount; with a slash at the end
	root      string // of the first mount
}

func TestNativeOnTwoHosts(t *testing.T) {
	t.Parallel()
	// Open files outlast their tickets.
	n := prepareNative(t, 1, 2, func(cfg *Config) { cfg.MasterTOML = `ticket_ttl = "5s"` }).begin(t)
	n.source(t, 0, 0, "write=through")
	for _, at := range []string{"/quota", "/options", "/removed"} {
		n.addUFS(t, at, "native:", nil)
	}
	n.bind(t, "/single", "copies=1")
	a, b := n.mountOn(t, 0).MountPoint, n.mountOn(t, 1).MountPoint
	check := n.removeOpenFiles(t, a+"/removed/", b+"/removed/") // they are purged while the cases run
	run := func(t *testing.T, parallel bool, cases map[string]func(*testing.T, twoHosts)) {
		t.Helper()
		for name, test := range cases {
			t.Run(name, func(t *testing.T) {
				dir := "/scratch/" + name + "/"
				if must.OK(t, os.Mkdir(a+dir, 0o755)); parallel {
					t.Parallel()
				}
				test(t, twoHosts{n, dir, a + dir, b + dir, a})
			})
		}
	}
	run(t, false, map[string]func(*testing.T, twoHosts){ // these count what is cached, or use the under-stores of others
		"borders": storesStayApart, "edits": editsAreNotCached, "holes": holesAreNotCached, "moves": movedDirectoriesLoseTheirPaths,
		"chmod": changesReachWhatHasTheName,
	})
	t.Run("together", func(t *testing.T) {
		run(t, true, map[string]func(*testing.T, twoHosts){
			"close-to-open": opensSeeCloses, "log": hostsAppendToOneLog, "ranges": hostsWriteOneFile, "programs": programsTakeTurns,
			"quota": quotasAreEnforced, "options": optionsGuardData, "sdk": sdkWritesNativeFiles, "versions": readersSeeWholeVersions,
			"allocation": allocationsCountOnce, "snapshot": openFilesOutlastASnapshot,
		})
	})
	t.Run("removed", check)
}

// removeOpenFiles removes files that are open in a, and then one that is not. check waits until that one is
// freed, and only then reads the others.
func (n *native) removeOpenFiles(t *testing.T, a, b string) (check func(*testing.T)) {
	t.Helper()
	open := map[string]*os.File{}
	for name, remove := range map[string]func(name string) error{
		"here":     func(name string) error { return os.Remove(a + name) },
		"there":    func(name string) error { return os.Remove(b + name) },
		"replaced": func(name string) error { return os.WriteFile(b+name, nil, 0o644) },
	} {
		putFile(t, b+name, content(name, ownSegment))
		open[name] = openFile(t, a+name, os.O_RDONLY)
		must.OK(t, remove(name))
	}
	closed := content("closed", ownSegment)
	putFile(t, b+"closed", closed)
	segments := n.segmentsWith(t, closed)
	must.OK(t, os.Remove(b+"closed"))
	return func(t *testing.T) {
		t.Helper()
		awaitDeleted(t, segments)
		for name, f := range open {
			n.segmentsWith(t, content(name, ownSegment))
			wantBytes(t, f, content(name, ownSegment))
		}
	}
}

// Another host moves a file aside while its name is cached here, and open.
func changesReachWhatHasTheName(t *testing.T, h twoHosts) {
	for i, change := range []func(p string, f *os.File) error{
		func(p string, f *os.File) error { return errors.Join(f.Chmod(0o640), os.Chmod(p, 0o600)) },
		func(p string, f *os.File) error {
			return errors.Join(unix.Setxattr(p, "user.a", []byte("a"), 0), os.Chmod(p, 0o600), f.Chmod(0o640))
		},
	} {
		key := fmt.Sprint("key", i)
		must.OK(t, os.WriteFile(h.a+key, []byte("old"), 0o644))
		f := openFile(t, h.b+key, os.O_RDONLY)
		must.OK(t, errors.Join(os.Rename(h.a+key, h.a+key+".old"), os.WriteFile(h.a+key, []byte("new"), 0o644), change(h.b+key, f)))
		for name, want := range map[string]uint32{key: 0o600, key + ".old": 0o640} {
			if e, err := h.on(t, 0).Stat(bounded(t), h.dir+name, client.StatOptions{}); err != nil || e.Attr.Mode != want || e.Inode().HasXattrs != (name == "key1") {
				t.Errorf("%s has %+v, %v; want the mode %o", name, e, err, want)
			}
		}
	}
}

func opensSeeCloses(t *testing.T, h twoHosts) {
	for i, size := range []int64{10, 10, ownSegment, 3, 0, 100} {
		data := content(fmt.Sprint(i), size)
		putFile(t, h.a+"overwritten", data)
		wantFile(t, h.b+"overwritten", data)

		putFile(t, h.a+"next", data)
		must.OK(t, os.Rename(h.a+"next", h.a+"renamed"))
		wantFile(t, h.b+"renamed", data)

		must.OK(t, os.Mkdir(h.a+"d", 0o755))
		putFile(t, h.a+"d/f", data)
		wantFile(t, h.b+"d/f", data)
		must.OK(t, errors.Join(os.Rename(h.a+"d", fmt.Sprint(h.a, "old", i)), os.Mkdir(h.a+"d", 0o755)))
		if listed, err := os.ReadDir(h.b + "d"); err != nil || len(listed) > 0 {
			t.Fatalf("a directory that was made again has %v: %v", listed, err)
		}
		must.OK(t, errors.Join(os.Remove(h.a+"d"), os.Mkdir(h.a+"d", 0o755), os.Mkdir(h.b+"d/sub", 0o755), os.Remove(h.a+"d/sub")))
		putFile(t, h.a+"d/f", data)
		wantFile(t, h.b+"d/f", data)
		must.OK(t, os.Rename(h.a+"d", fmt.Sprint(h.a, i)))
		wantFile(t, fmt.Sprint(h.b, i, "/f"), data)
		h.a, h.b = h.b, h.a
	}
	must.OK(t, os.Remove(h.a+"renamed"))
	_, err := os.ReadFile(h.b + "renamed")
	wantError(t, err, fs.ErrNotExist)
	openFile(t, h.a+"renamed", os.O_CREATE|os.O_EXCL)
	_, err = os.OpenFile(h.b+"renamed", os.O_CREATE|os.O_EXCL, 0o644)
	wantError(t, err, fs.ErrExist)
}

// readersSeeWholeVersions reads on one host while the other replaces the file, in place and by rename.
func readersSeeWholeVersions(t *testing.T, h twoHosts) {
	version := func(n byte) []byte { return bytes.Repeat([]byte{n}, 1+int(n)*7919%13*30000) }
	putFile(t, h.a+"f", version(0))
	var readers errgroup.Group
	var closed atomic.Int32
	defer func() {
		closed.Store(-1)
		must.OK(t, readers.Wait())
	}()
	for range 3 {
		readers.Go(func() error {
			for least := closed.Load(); least >= 0; least = closed.Load() {
				got, err := os.ReadFile(h.b + "f")
				if err != nil || len(got) == 0 || int32(got[0]) < least || !bytes.Equal(got, version(got[0])) {
					return errors.Join(err, fmt.Errorf("read %d bytes %.4q after the close of version %d", len(got), got, least))
				}
			}
			return nil
		})
	}
	for n := byte(1); n < testmode.Size[byte](20, 250); n++ {
		if n%4 < 2 {
			putFile(t, h.a+"f", version(n))
		} else {
			putFile(t, h.a+"next", version(n))
			must.OK(t, os.Rename(h.a+"next", h.a+"f"))
		}
		closed.Store(int32(n))
	}
}

// logLine is line i of a writer of a log.
func logLine(writer, i int) string { return fmt.Sprintln(writer, i, strings.Repeat(".", i%50)) }

// linesOf counts the lines of each writer, which must be whole and in order.
func linesOf(t *testing.T, path string) map[int]int {
	t.Helper()
	log, err := os.ReadFile(path)
	must.OK(t, err)
	counts := map[int]int{}
	for line := range strings.Lines(string(log)) {
		var writer int
		if _, err := fmt.Sscan(line, &writer); err != nil || line != logLine(writer, counts[writer]) {
			t.Fatalf("the log has %q after %v lines", line, counts)
		}
		counts[writer]++
	}
	return counts
}

func appendLine(path, line string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(line)
	return cmp.Or(err, f.Close())
}

func hostsAppendToOneLog(t *testing.T, h twoHosts) {
	lines := testmode.Size(15, 300)
	var all errgroup.Group
	for writer, dir := range []string{h.a, h.b, h.a, h.b} {
		all.Go(func() (err error) {
			for i := 0; i < lines && err == nil; i++ {
				err = appendLine(dir+"log", logLine(writer, i))
			}
			return err
		})
	}
	must.OK(t, all.Wait())
	for _, dir := range []string{h.a, h.b} {
		if got := linesOf(t, dir+"log"); got[0]+got[1]+got[2]+got[3] != 4*lines {
			t.Errorf("the log has %v lines", got)
		}
	}
}

// hostsWriteOneFile interleaves their ranges, so that each read needs the segments of both workers.
func hostsWriteOneFile(t *testing.T, h twoHosts) {
	const stripe = 300<<10 + 7
	data := content("stripes", 20*stripe)
	h.a, h.b = strings.Replace(h.a, h.dir, "/single/", 1), strings.Replace(h.b, h.dir, "/single/", 1)
	files := []*os.File{openFile(t, h.a+"f", os.O_WRONLY|os.O_CREATE), openFile(t, h.b+"f", os.O_WRONLY|os.O_CREATE)}
	for i := range 20 {
		_, err := files[i%2].WriteAt(data[i*stripe:][:stripe], int64(i*stripe))
		must.OK(t, err)
	}
	must.OK(t, errors.Join(files[1].Close(), files[0].Close()))
	wantFile(t, h.a+"f", data)
	wantFile(t, h.b+"f", data)
	if first, second := filepath.Dir(h.segmentsWith(t, data)[0]), filepath.Dir(h.segmentsWith(t, data[1<<20:])[0]); first == second {
		t.Errorf("both hosts wrote to %s", first)
	}
}

func programsTakeTurns(t *testing.T, h twoHosts) {
	testenv.RequireCommand(t, "git", "--version")
	testenv.RequireCommand(t, "sqlite3", "--version")
	cmd := exec.CommandContext(t.Context(), "bash", "-euxc", `
		git config --global user.name Test; git config --global user.email test@example.com
		git init -q --template= "$1"; sqlite3 "$1/db" 'create table t(n, b)'
		for dir in "$@" "$@"; do
			cd "$dir"
			sqlite3 db 'insert into t select 0, randomblob(500) from generate_series(1, 100); update t set n = n + 1'
			git add db; git commit -qm next
		done
		git gc -q; cd "$1"
		# Until the file is opened, stat may show what it was a second ago.
		test "$(sqlite3 db 'pragma integrity_check; select sum(n) from t' | xargs)" = 'ok 1000'
		git fsck --strict; test -z "$(git status --porcelain)"; test "$(git rev-list --count HEAD)" = 4`, "bash", h.a, h.b)
	cmd.Env = append(os.Environ(), "HOME="+t.TempDir())
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
}

func storesStayApart(t *testing.T, h twoHosts) {
	data := content("f", onePut)
	putFile(t, h.a+"f", data)
	putFile(t, h.root+"/local", data)
	for _, to := range []string{h.root + "/f", h.root + "/options/f"} {
		wantError(t, os.Rename(h.a+"f", to), unix.EXDEV)
		wantError(t, os.Link(h.a+"f", to), unix.EXDEV)
	}
	wantError(t, os.Rename(h.root+"/local", h.a+"g"), unix.EXDEV)
	h.run(t, "mv", "/local", h.dir+"g")
	h.run(t, "mv", h.dir+"f", "/moved")
	wantFile(t, h.b+"g", data)
	wantPath(t, h.on(t, 1), "/moved", data)
	h.refuses(t, "below a native under-store", "ufs", "add", h.dir+"below", "native:")
}

func quotasAreEnforced(t *testing.T, h twoHosts) {
	dir, data := h.root+"/quota/", content("quota", 3<<20)
	// A mount shows its last answer while the leader is slow.
	df := func(holds func(used, free uint64, s *unix.Statfs_t) bool) {
		t.Helper()
		must.OK(t, harness.Until(bounded(t), func() error {
			var s unix.Statfs_t
			if err := unix.Statfs(dir, &s); err != nil || !holds((s.Blocks-s.Bfree)*uint64(s.Frsize), s.Bavail*uint64(s.Frsize), &s) {
				return errors.Join(err, fmt.Errorf("df shows %+v", s))
			}
			return nil
		}))
	}
	putFile(t, dir+"first", data)
	df(func(used, free uint64, s *unix.Statfs_t) bool {
		var disk unix.Statfs_t // of each of the two hosts, which both keep a copy
		must.OK(t, unix.Statfs(h.segments, &disk))
		there := disk.Bavail * uint64(disk.Frsize)
		return used>>20 == 3 && free > there*3/4 && free < there*5/4 && s.Files-s.Ffree == 2
	})
	h.run(t, "ufs", "set", "/quota", "quota_bytes=4MiB", "quota_inodes=3")
	df(func(used, free uint64, s *unix.Statfs_t) bool {
		return used == 3<<20 && free == 1<<20 && s.Files == 3 && s.Ffree == 1
	})
	wantError(t, os.WriteFile(dir+"second", data, 0o644), unix.ENOSPC)
	wantError(t, os.Mkdir(dir+"third", 0o755), unix.ENOSPC)
	wantError(t, writeWhole(bounded(t), h.on(t, 1), "/quota/second", data), client.ErrNoSpace)
	wantFile(t, dir+"first", data)
	must.OK(t, os.Remove(dir+"first"))
	putFile(t, dir+"second", data)
	wantFile(t, dir+"second", data)
	writersOutlastFullQuota(t, h, dir, data)
}

func optionsGuardData(t *testing.T, h twoHosts) {
	dir, data := h.root+"/options/", []byte("text")
	putFile(t, dir+"f", data)
	h.run(t, "ufs", "set", "/options", "write=read-only")
	for _, err := range []error{
		os.WriteFile(dir+"f", nil, 0o644), os.WriteFile(dir+"g", nil, 0o644), os.Mkdir(dir+"d", 0o755),
		os.Remove(dir + "f"), os.Rename(dir+"f", dir+"g"), os.Chmod(dir+"f", 0o600), os.Truncate(dir+"f", 0),
	} {
		wantError(t, err, unix.EROFS)
	}
	wantError(t, writeWhole(bounded(t), h.on(t, 1), "/options/f", nil), client.ErrReadOnly)
	h.refuses(t, "only copy", "ufs", "rm", "/options")
	wantFile(t, dir+"f", data)
	h.run(t, "ufs", "set", "/options", "write=")
	must.OK(t, os.Remove(dir+"f"))
	h.run(t, "ufs", "rm", "/options")
	h.bind(t, "/options")
	putFile(t, dir+"again", data)
	wantPath(t, h.on(t, 1), "/options/again", data)
}

func sdkWritesNativeFiles(t *testing.T, h twoHosts) {
	ctx, one, other, path, data := bounded(t), h.on(t, 0), h.on(t, 1), h.dir+"made/f", content("sdk", ownSegment)
	holds := func(parts ...[]byte) {
		t.Helper()
		wantPath(t, other, path, slices.Concat(parts...))
		wantFile(t, h.a+"made/f", slices.Concat(parts...))
	}
	f, err := one.Create(ctx, path)
	must.OK(t, err)
	_, err = f.Write(data)
	must.OK(t, errors.Join(err, f.Close()))
	holds(data)
	first := client.WriteOptions{IfVersion: f.Entry().Tag}
	wantError(t, writeWith(ctx, other, path, client.WriteOptions{Exclusive: true}, nil), client.ErrExists)

	kept := draft(t, one, path, client.WriteOptions{Keep: true}, []byte("lost"))
	_, err = kept.WriteAt([]byte("lost"), 0)
	must.OK(t, err)
	appender, err := one.OpenWriter(ctx, path, client.WriteOptions{Keep: true})
	must.OK(t, err)
	_, err = appender.Append([]byte("appended"))
	must.OK(t, errors.Join(err, writeWith(ctx, other, path, client.WriteOptions{Keep: true}, []byte("kept")), appender.Close()))
	wantError(t, kept.Close(), client.ErrStale)
	wantError(t, writeWith(ctx, other, path, first, nil), client.ErrStale)
	holds(data, []byte("keptappended"))

	pieces := draft(t, one, path, client.WriteOptions{Pieces: true}, data)
	must.OK(t, pieces.CloseAs([]block.Extent{{Offset: 3 << 20, Length: 1<<20 + 5}, {Offset: 7, Length: 2 << 20}}, client.WriteOptions{IfVersion: appender.Entry().Tag}))
	holds(data[3<<20:][:1<<20+5], data[7:][:2<<20])
}
