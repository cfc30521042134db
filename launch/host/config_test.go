package host

import (
	"slices"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/launch"
	"millrace/tier"
)

func TestWithMasters(t *testing.T) {
	want := []string{"[fd00::1]:7760", "b:7760"}
	const rest = " # mine\r\nlog_level = \"debug\"\r\n# masters = [\"old:1\"]\r\n"
	for _, list := range []string{
		`masters = ['a:1']`,
		`  masters=["[::1]:1" , "b:1",]`,
		"masters = [\r\n  \"a:1\", # the first [one]\r\n  \"b:1\"\r\n]",
	} {
		data, err := withMasters([]byte("\ufeff[cluster]\r\n"+list+rest), want)
		must.OK(t, err)
		s, err := parse(data)
		must.OK(t, err)
		if !slices.Equal(s.Cluster.Masters, want) || !strings.HasSuffix(string(data), rest) {
			t.Errorf("%q has become %q", list, data)
		}
	}
	if _, err := withMasters([]byte("[cluster]\n"+rest), want); err == nil {
		t.Error("a file without the key is accepted")
	}
}

// The file says what the plan and the shared settings say, and no user's text becomes a key.
func TestDocument(t *testing.T) {
	mount, cache := "/mnt/a\"\n[security]\nmode = 'off'", tier.DefaultConfig()
	cache.Dir, cache.Capacity = "/mnt/it's", 1<<30+1
	p := Plan{Name: "b", Master: "a:7760", Address: "fd00::2", Role: security.Worker, Mount: &mount, Caches: []tier.Config{cache}}
	d := document{}
	must.OK(t, d.add(defaultConfig()))
	must.OK(t, d.add([]byte("\ufeffmaster.listen = ':8860'\r\nsecurity = {local_roots = ['/srv'], local_users = ['1001=ann']}\r\n")))
	for range 2 {
		_, s, err := d.render()
		must.OK(t, err)
		must.OK(t, d.begin(t.Context(), p, s))
		must.OK(t, d.follow(p, s))
	}
	_, s, err := d.render()
	must.OK(t, err)
	switch {
	case s.FUSE.MountPoint != mount, !slices.Equal(s.Worker.Tiers, p.Caches):
		t.Errorf("mount %q, caches %v", s.FUSE.MountPoint, s.Worker.Tiers)
	case s.Master.AdvertiseGRPC != "[fd00::2]:8860", s.Master.DataDir != masterDir, !s.Master.Join:
		t.Errorf("master %+v", s.Master)
	case s.Security.Mode != security.Required, !slices.Equal(s.Security.LocalRoots, []string{"/srv", SecretsDir}),
		!slices.Equal(s.Security.LocalUsers, []string{"1001=ann", "*=b"}):
		t.Errorf("security %+v", s.Security)
	}
}

func TestUnits(t *testing.T) {
	old, s := launch.DefaultSettings(), launch.DefaultSettings()
	s.FUSE.MountPoint, old.FUSE.MountPoint = "/mnt/100% $x", "/mnt/100% $x"
	s.Master.Join, s.Worker.Tiers, s.Cluster.Masters = true, []tier.Config{{Dir: "/c"}}, []string{"b:7760"}
	textOf := func(u unit) string {
		text, err := unitText(u, "/usr/bin/millrace", nil)
		must.OK(t, err)
		return text
	}
	var got []string
	for i, u := range unitsOf(s, security.Master) {
		text := textOf(u)
		if text != textOf(unitsOf(old, security.Master)[i]) {
			u.role += " changed"
		}
		if strings.Contains(text, "\nUser=millrace\n") && strings.Contains(text, "\nProtectSystem=strict\n") {
			u.role += " confined"
		}
		if got = append(got, u.role); u.role == roleMount && !strings.Contains(text, `"allow_other" "/mnt/100%% $$x"`+"\n") {
			t.Errorf("the mount's unit:\n%s", text)
		}
	}
	if want := []string{"master confined", "agent", "worker changed confined", "gateway confined", "mount"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestLaterFilesKeepOtherKeysOfATable(t *testing.T) {
	d := document{}
	must.OK(t, d.add([]byte("gateway.s3 = {max_requests = 77, listen = 'a:1'}")))
	must.OK(t, d.add([]byte("[gateway.s3]\nlisten = 'b:2'")))
	_, s, err := d.render()
	must.OK(t, err)
	if got := s.Gateway.S3; got.MaxRequests != 77 || got.Listen != "b:2" {
		t.Errorf("max_requests is %d, and listen %q", got.MaxRequests, got.Listen)
	}
}
