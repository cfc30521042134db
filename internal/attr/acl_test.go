package attr_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// randomACL names some of the users and groups 1 and 2.
func randomACL(t *testing.T, r *rand.Rand) attr.ACL {
	t.Helper()
	entries := []string{"user:", "group:", "other:"}
	for _, name := range []string{"user:1", "user:2", "group:1", "group:2"} {
		if r.IntN(3) == 0 {
			entries = append(entries, name)
		}
	}
	if len(entries) > 3 || r.IntN(2) == 0 {
		entries = append(entries, "mask:")
	}
	for i := range entries {
		entries[i] += ":" + os.FileMode(r.IntN(8)).String()[7:]
	}
	l, err := attr.ParseACL(strings.Join(entries, ","))
	must.OK(t, err)
	return l
}

func wantPermissions(t *testing.T, path string, want attr.Permissions) {
	t.Helper()
	var st unix.Stat_t
	must.OK(t, unix.Stat(path, &st))
	l, err := attr.ReadACL(func(buf []byte) (int, error) { return unix.Getxattr(path, attr.AccessXattr, buf) })
	if err != nil || l != want.ACL || st.Mode&0o7777 != want.StatMode() {
		t.Fatalf("Linux has %o %s, %v, and we have %o %s", st.Mode, l, err, want.StatMode(), want.ACL)
	}
}

func TestChangesAsInLinux(t *testing.T) {
	t.Parallel()
	r, dir := testmode.Rand(t), t.TempDir()
	for i := range 300 {
		path, defaults, mode := fmt.Sprint(dir, "/", i), randomACL(t, r), r.Uint32N(0o1000)
		must.OK(t, unix.Setxattr(dir, attr.DefaultXattr, []byte(defaults), 0))
		must.OK(t, unix.Mknod(path, unix.S_IFREG|mode, 0))
		all := attr.Change{Mode: new(mode &^ 0o27), Umasked: mode & 0o27}.Inherit(defaults, false)
		p := attr.Permissions{}.With(all)
		wantPermissions(t, path, p)
		for range 4 {
			var c attr.Change
			if r.IntN(2) == 0 {
				c.Mode = new(r.Uint32N(0o2000))
				must.OK(t, unix.Chmod(path, *c.Mode))
			} else {
				c.ACL = new(randomACL(t, r))
				must.OK(t, unix.Setxattr(path, attr.AccessXattr, []byte(*c.ACL), 0))
			}
			p, all = p.With(c), all.Then(c)
			wantPermissions(t, path, p)
			wantPermissions(t, path, attr.Permissions{}.With(all))
		}
	}
}

func TestPermitsAsInLinux(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Root)
	r := testmode.Rand(t)
	f, err := os.Create(t.TempDir() + "/f")
	must.OK(t, err)
	defer f.Close()
	must.OK(t, f.Chown(3, 3))
	runtime.LockOSThread() // the thread ends with the test, and its groups with it
	for range 5000 {
		l, file := randomACL(t, r), &attr.Attr{UID: 3, GID: 3}
		file.Apply(attr.Change{ACL: &l})
		must.OK(t, unix.Fsetxattr(int(f.Fd()), attr.AccessXattr, []byte(l), 0))
		uid, groups, want := 1+r.IntN(5), []uint32{1 + r.Uint32N(6), 1 + r.Uint32N(6)}, access.Perm(1+r.IntN(7))
		must.OK(t, unix.Setgroups([]int{int(groups[0]), int(groups[1])}))
		must.OK(t, unix.Setfsuid(uid))
		allowed := unix.Faccessat2(int(f.Fd()), "", uint32(want), unix.AT_EMPTY_PATH|unix.AT_EACCESS) == nil
		must.OK(t, unix.Setfsuid(0))
		user := access.NewAccount(uint32(uid), func() []uint32 { return groups })
		if user.Permits(file, want) != allowed {
			t.Fatalf("%s: Linux gives %d to %s: %t", l, want, user.Encode(), allowed)
		}
		if file.ACL = ""; user.Permits(file, want) && !allowed {
			t.Fatalf("%s: the mode %o alone gives %d to %s", l, file.Mode, want, user.Encode())
		}
	}
}

func TestModeBesideAnACL(t *testing.T) {
	t.Parallel()
	l, err := attr.ParseACL("user::rw-,user:1:rw-,group::r--,mask::rw-,other::r--")
	must.OK(t, err)
	for mode, want := range map[uint32]uint32{0o644: 0o664, 0o2777: 0o2764, 0o640: 0o640, 0o600: 0o600} {
		if got := (attr.Permissions{}).With(attr.Change{Mode: &mode, ACL: &l}).StatMode(); got != want {
			t.Errorf("%o gives %o, want %o", mode, got, want)
		}
	}
}

func TestInvalidACLs(t *testing.T) {
	t.Parallel()
	const base = "user::rw-,group::r--,other::---"
	for _, text := range []string{
		"user::rw-", base + ",", base + ",other::---", base + ",user:1:r--", base + ",mask:1:r--", base + ",mask::r", base + ",mask::r--,user:ann:r--",
		base + ",mask::r--,user:4294967295:r--", base + ",mask::r--" + strings.Repeat(",user:1:r--", 508),
	} {
		if _, err := attr.ParseACL(text); err == nil {
			t.Errorf("%.80s was taken", text)
		}
	}
}

func FuzzACL(f *testing.F) {
	f.Add(string(attr.ACLOf(0o640)))
	f.Add("user::rw-,group::r--,other::---")
	f.Fuzz(func(t *testing.T, value string) {
		l := attr.ACL(value)
		made := attr.Change{}.Inherit(l.ForOtherGroup(), true)
		again, err := attr.ParseACL(l.String())
		if l.Check() == nil && (err != nil || again.String() != l.String() || made.CheckACLs(unix.S_IFDIR) != nil) {
			t.Errorf("%s is read as %s, %v, and inherited as %s", l, again, err, made.ACL)
		}
	})
}

func TestBehindGrantsNoMoreThanBoth(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	random := func() *attr.Attr {
		a := &attr.Attr{UID: r.Uint32N(3), GID: r.Uint32N(3)}
		a.Apply(attr.Change{}.WithACL(randomACL(t, r)))
		return a
	}
	for range 2000 {
		file, dir, uid, groups := random(), random(), r.Uint32N(4), []uint32{r.Uint32N(4), r.Uint32N(4)}
		who, shown := access.NewAccount(uid, func() []uint32 { return groups }), *file
		shown.Behind(dir)
		if who.Owns(file) && !who.InGroup(file.GID) {
			continue
		}
		// The owner of the directory can change its mode.
		if who.Permits(&shown, access.MayRead) && !(who.Permits(file, access.MayRead) && (who.Owns(dir) || who.Permits(dir, access.MaySearch))) {
			t.Fatalf("%d in %v reads %+v in %+v", uid, groups, file, dir)
		}
	}
}
