package fuse

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/mountinfo"
)

func TestParseOptions(t *testing.T) {
	got, err := ParseOptions(DefaultConfig(), "allow_other,uid=7, gid=8 ,umask=077,file_mode=0555,dir_mode=0o755,list_xattrs,ro,exec,noexec,nonempty,no_open,passthrough=off,read_ahead=4MiB,,")
	want := DefaultConfig()
	want.Write = WriteOff
	want.FileMode, want.DirMode, want.ListXattrs = "0555", "0o755", true
	want.AllowOther, want.NoExec, want.NonEmpty, want.NoOpen, want.UID, want.GID, want.Umask, want.Passthrough, want.ReadAhead = true, true, true, true, 7, 8, "077", PassthroughOff, 4<<20
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Error(err, diff)
	}
	for options, names := range map[string][]string{
		"noatime2,allow_other": {"noatime2"},
		"no_open=yes":          {"no_open"},
		"passthrough=on":       {"passthrough=on", "auto or off"},
		"locks=off":            {"locks=off", "cluster or local"},
		"rw,no_open":           {"rw", "read-only"},
		"uid=":                 {"uid"},
		"uid=root":             {"uid=root"},
		"uid=4294967295":       {"uid=4294967295"},
		"gid=-1":               {"gid=-1"},
		"umask=8":              {"umask"},
		"read_ahead=much":      {"read_ahead"},
		"umask=1000":           {"umask"},
		"file_mode=0855":       {"file_mode", "0855", "octal"},
		"file_mode=":           {"file_mode"},
		"dir_mode=01755":       {"dir_mode", "01755"},
		"dir_mode=u+x":         {"dir_mode"},
		"allow_other=yes":      {"allow_other"},
	} {
		_, err := ParseOptions(DefaultConfig(), options)
		if err == nil {
			t.Errorf("%s: no error", options)
			continue
		}
		for _, name := range names {
			if !strings.Contains(err.Error(), name) {
				t.Errorf("%s: error %q does not name %s", options, err, name)
			}
		}
	}
}

func TestConfigValidate(t *testing.T) {
	c := DefaultConfig()
	if err := c.Validate(); err != nil {
		t.Error(err)
	}
	bad := Config{UID: -2, GID: 1 << 40, Umask: "9", FileMode: "rwx", DirMode: "1777", UnmountTimeout: -1}
	err := bad.Validate()
	for _, field := range []string{"uid", "gid", "umask", "file_mode", "dir_mode", "passthrough", "read_ahead", "max_background", "unmount_timeout"} {
		if err == nil || !strings.Contains(err.Error(), "fuse."+field+":") {
			t.Errorf("error does not name %s: %v", field, err)
		}
	}
}

const sampleMounts = `22 1 254:0 / / rw,relatime - ext4 /dev/vda rw
36 22 0:40 / /mnt/x ro,nosuid,nodev,relatime shared:7 - fuse.millrace millrace://127.0.0.1:7760/data%20set ro,user_id=0
37 36 0:41 / /mnt/x/inner rw - tmpfs tmpfs rw
38 22 0:40 /sub\040dir /srv/bound ro - fuse.millrace millrace://127.0.0.1:7760/data%20set ro
39 22 0:42 / /mnt/two ro - fuse.millrace millrace:///alone ro,user_id=1000,group_id=7
40 22 0:43 / /mnt/other rw - fuse.sshfs host:/x rw
not a line
41 22 0:x / /broken - y z
`

func TestMountinfo(t *testing.T) {
	all := mountinfo.Parse(sampleMounts)
	if len(all) != 6 {
		t.Fatal(all)
	}
	if m, ok := all.At("/mnt/x"); !ok || !isOurs(m) || m.Minor != 40 {
		t.Errorf("%+v %v", m, ok)
	}
	masters := []string{"127.0.0.1:7760"}
	for name, want := range map[string]*Place{
		"/mnt/x":                   {"/mnt/x", "/data set", masters, 0},
		"/mnt/x/a/b":               {"/mnt/x", "/data set/a/b", masters, 0},
		"/mnt/x/inner/y":           nil,
		"/mnt/xy":                  nil,
		"/":                        nil,
		"/srv/bound/q":             {"/srv/bound", "/data set/sub dir/q", masters, 0},
		"/mnt/two/z":               {"/mnt/two", "/alone/z", nil, 1000},
		"/mnt/other/z":             nil,
		"/mnt/x/innermost/or else": {"/mnt/x", "/data set/innermost/or else", masters, 0},
	} {
		got, ok := place(all, name)
		if ok != (want != nil) {
			t.Errorf("%s: %v %+v", name, ok, got)
		} else if want != nil {
			if diff := cmp.Diff(*want, got); diff != "" {
				t.Errorf("%s: %s", name, diff)
			}
		}
	}
}

func TestSource(t *testing.T) {
	for _, root := range []string{"/", "/a/b c", "/100%/ü/\xff?#"} {
		for _, masters := range [][]string{nil, {"10.0.0.1:1"}, {"10.0.0.1:1", "[::1]:2"}} {
			m, r, ok := parseSource(sourceOf(masters, root))
			if !ok || r != root || cmp.Diff(masters, m) != "" {
				t.Errorf("%q: %v %q %v", sourceOf(masters, root), m, r, ok)
			}
		}
	}
	for _, bad := range []string{"", "millrace", "millrace://", "host:/x", "millrace://a/%zz"} {
		if _, _, ok := parseSource(bad); ok {
			t.Errorf("%q was taken", bad)
		}
	}
}

func FuzzMountinfo(f *testing.F) {
	for line := range strings.SplitSeq(sampleMounts, "\n") {
		f.Add(line)
	}
	f.Add("0 0 0:0 0 0 0 - fuse.millrace 0")
	f.Add("0 0 : 0 0 0 - 0 0")
	f.Fuzz(func(_ *testing.T, line string) {
		all := mountinfo.Parse(line)
		for _, m := range all {
			place(all, m.Point)
		}
	})
}
