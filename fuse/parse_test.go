package fuse

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/internal/errs"
	"millrace/internal/mountinfo"
)

func TestErrno(t *testing.T) {
	want := map[errs.Kind]syscall.Errno{
		errs.Unknown: syscall.EIO, errs.NotFound: syscall.ENOENT, errs.Permission: syscall.EACCES,
		errs.Stale: syscall.ESTALE, errs.Invalid: syscall.EINVAL, errs.Exists: syscall.EEXIST,
		errs.NotDir: syscall.ENOTDIR, errs.IsDir: syscall.EISDIR, errs.NotEmpty: syscall.ENOTEMPTY,
		errs.NoSpace: syscall.ENOSPC, errs.NotLeader: syscall.EIO, errs.Corrupt: syscall.EIO,
		errs.Unavailable: syscall.EIO, errs.Throttled: syscall.EIO, errs.Timeout: syscall.EIO,
		errs.Canceled: syscall.EINTR, errs.Unsupported: syscall.EOPNOTSUPP, errs.ReadOnly: syscall.EROFS,
		errs.NotCached: syscall.EIO, errs.Busy: syscall.EBUSY, errs.Internal: syscall.EIO, 4711: syscall.EIO,
		errs.CrossStore: syscall.EXDEV,
	}
	for kind, errno := range want {
		if got := Errno(kind); got != errno {
			t.Errorf("%v: %v, want %v", kind, got, errno)
		}
	}
}

func TestFaultLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		l := newFaultLog(slog.New(slog.NewTextHandler(&out, nil)))
		lines := func() int { return strings.Count(out.String(), "\n") }
		if st := l.status("read", "/x", nil); st != gofuse.OK {
			t.Error(st)
		}
		for i := range 30 { // for longer than it is remembered
			if st := l.status("read", fmt.Sprint("/d/", i), errs.E(errs.Unavailable, "read", "/x", nil)); st != gofuse.EIO {
				t.Error(st)
			}
			time.Sleep(faultQuiet / 10)
		}
		if st := l.status("read", "/d/y", errs.NotFound); st != gofuse.ENOENT {
			t.Error(st)
		}
		if lines() != 1 {
			t.Errorf("log:\n%s", out.String())
		}
		for range 3 {
			if st := l.status("read", "/d/x", errs.E(errs.Permission, "get", "s3://b/d/x", errors.New("AccessDenied"))); st != gofuse.EACCES {
				t.Error(st)
			}
		}
		if s := out.String(); lines() != 2 || !strings.Contains(s, "errno=EACCES op=read path=/d/x") || !strings.Contains(s, "AccessDenied") {
			t.Errorf("log:\n%s", s)
		}
		time.Sleep(faultQuiet)
		l.status("read", "/d/x", errors.New("what is this"))
		if lines() != 3 {
			t.Errorf("log:\n%s", out.String())
		}
		for i := range 10 * maxFaults {
			l.status("read", fmt.Sprint("/", i, "/x"), io.ErrUnexpectedEOF)
		}
		if n := lines(); n > 50 || len(l.last) > maxFaults {
			t.Errorf("%d lines, %d faults", n, len(l.last))
		}
	})
}

// TestFaultLogArchived: EOPNOTSUPP is logged where it keeps a program from reading a file.
func TestFaultLogArchived(t *testing.T) {
	err := errs.E(errs.Unsupported, "get", "s3://b/d/x", errors.New("InvalidObjectState"))
	for op, want := range map[string]bool{"read": true, "open": true, "getxattr": false, "setattr": false} {
		var out strings.Builder
		if st := newFaultLog(slog.New(slog.NewTextHandler(&out, nil))).status(op, "/d/x", err); st != gofuse.ENOTSUP {
			t.Errorf("%s: %v", op, st)
		}
		s := out.String()
		if logged := strings.Contains(s, "op="+op+" path=/d/x") && strings.Contains(s, "InvalidObjectState"); logged != want {
			t.Errorf("%s: the log is %q", op, s)
		}
	}
}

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

func TestStatusDoomed(t *testing.T) {
	for text, want := range map[string]bool{
		"Name:\tx\nState:\tS (sleeping)\nSigPnd:\t0000000000000000\nShdPnd:\t0000000000000000\n": false,
		"State:\tS (sleeping)\nSigPnd:\t0000000000010000\nShdPnd:\t0000000000000000\n":           false,
		"State:\tS (sleeping)\nSigPnd:\t0000000000000100\n":                                      true,
		"State:\tS (sleeping)\nShdPnd:\t0000000000010100\n":                                      true,
		"State:\tZ (zombie)\n": true,
		"":                     false,
		"SigPnd: what\n":       false,
	} {
		if got := statusDoomed([]byte(text)); got != want {
			t.Errorf("%q: %v", text, got)
		}
	}
	if doomed(0) {
		t.Error("a process that cannot be seen is not doomed")
	}
}
