package localgw

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/must"
)

const (
	forEve  = "user::rw-,user:61003:r--,group::---,mask::r--,other::---"
	withEve = "user::rwx,user:61003:rwx,group::---,mask::rwx,other::---"
)

func aclOf(t *testing.T, text string) client.ACL {
	t.Helper()
	l, err := client.ParseACL(text)
	must.OK(t, err)
	return l
}

// aclsBelow describes the modes and ACLs of a tree as the kernel shows them.
func aclsBelow(t *testing.T, root string) string {
	t.Helper()
	var all strings.Builder
	must.OK(t, filepath.Walk(root, func(p string, info fs.FileInfo, err error) error {
		if err != nil || strings.HasPrefix(info.Name(), ".millrace") {
			return err
		}
		fmt.Fprint(&all, "\n", p[len(root):], " ", info.Mode())
		for _, name := range []string{attr.AccessXattr, attr.DefaultXattr} {
			l, err := attr.ReadACL(func(buf []byte) (int, error) { return unix.Getxattr(p, name, buf) })
			must.OK(t, err)
			fmt.Fprintf(&all, " [%s]", l)
		}
		return nil
	}))
	return all.String()
}

func wantACLs(t *testing.T, root, like string) {
	t.Helper()
	if got, want := aclsBelow(t, root), aclsBelow(t, like); got != want {
		t.Errorf("%s has:%s\nwant:%s", root, got, want)
	}
}

// aclSteps run one after the other in a new directory. $0 has a file and a directory with ACLs.
func aclSteps() []string {
	return []string{
		`cp -a "$0"/f "$0"/d . && umask 077 && echo x >private && echo x >d/new && mkdir -p d/e/f && cp private d/copy
		for name in edited narrowed stripped replaced; do cp -p f $name; done
		umask 027 && mkdir plain && touch plain/g && echo x >moved && mv moved d/ && cp -p private d/kept`,
		`sed -i s/a/b/ edited && chmod 604 narrowed && cp -p private stripped && echo y >>d/new && cp -a plain/. d/e/f
		umask 027 && echo y >next && mv next replaced && cp -a plain/. d/e && echo z >d/e/late`,
	}
}

// testACLs compares each kind of under-store, and its copies, with the local file system.
func (s *modeSite) testACLs(t *testing.T) {
	from, local, below := t.TempDir(), t.TempDir()+"/acls", s.source+"-back"
	must.OK(t, errors.Join(os.WriteFile(from+"/f", []byte("a\n"), 0o600), os.Mkdir(from+"/d", 0o755), os.Mkdir(below, 0o755),
		unix.Setxattr(from+"/f", attr.AccessXattr, []byte(aclOf(t, forEve)), 0), unix.Setxattr(from+"/d", attr.DefaultXattr, []byte(aclOf(t, withEve)), 0)))
	s.run(t, "ufs", "add", "/over", "file://"+below, "--ufs-opt", "write=back", "--ufs-opt", "copies=1")
	s.bind(t, "/bucket", "acl-copies", "--ufs-opt", "write=through")
	point := s.mount(t, "allow_other")
	for i, script := range aclSteps() {
		for _, dir := range []string{local, point + "/native/acls", point + "/back/acls", point + "/over/acls", point + "/dir/acls"} {
			out, err := exec.CommandContext(t.Context(), "sh", "-ec", `mkdir -p -m 751 "$1"; cd "$1"; `+script, from, dir).CombinedOutput()
			if err != nil || len(out) > 0 {
				t.Fatalf("step %d in %s: %v: %s", i, dir, err, out)
			}
			wantACLs(t, dir, local)
		}
		s.run(t, "flush")
		wantACLs(t, below+"/acls", local)
		wantACLs(t, s.source+"/acls", local)
		last := "/native/acls"
		for _, next := range []string{"/bucket/acl-copy", "/native/acl-copy", "/back/acl-copy", "/dir/acl-copy"} {
			s.run(t, "copy", last, next)
			last = next
		}
		wantACLs(t, s.source+"/acl-copy", local)
	}
	s.bind(t, "/from-index", "")
	wantACLs(t, s.mount(t, "ro")+"/from-index/acls", local)
	for _, store := range []string{"native", "back", "dir", "from-index"} {
		s.run(t, "clone", "/"+store+"/acls", "/native/acls-of-"+store)
		wantACLs(t, point+"/native/acls-of-"+store, local)
	}
	s.run(t, "mv", "/native/acls-of-native", "/dir/acls-moved")
	wantACLs(t, s.source+"/acls-moved", local)
	s.run(t, "put", from+"/f", "/native/acls/put")
	says(t, aclsBelow(t, point+"/native/acls/put"), "-rw------- []")
	s.run(t, "put", from+"/f", "/native/acls/d/new")
	must.OK(t, s.byWebHDFS(t, 0)["put"]("/native/acls/d/web", ""))
	for _, name := range []string{"new", "web"} {
		verdict(t, "a colleague's file", true, s.byCommand(t, eve)["put"]("/native/acls/d/"+name, ""))
	}
	s.testACLsByPath(t)
	s.testMountWithoutACLs(t)
	s.testRevokedACLs(t, point)
}

func (s *modeSite) testACLsByPath(t *testing.T) {
	t.Helper()
	eves, shared := as(t.Context(), eve), aclOf(t, withEve)
	for _, top := range []string{"/native/acls", "/back/acls", "/dir/acls"} {
		must.OK(t, put(t.Context(), s.sdk, top+"/d/implied/f", client.AttrChange{}))
		verdict(t, "what was made without a mode", true, put(eves, s.sdk, top+"/d/implied/f", client.AttrChange{ACL: new(attr.ACLOf(0o666))}))
		e, err := s.sdk.Stat(t.Context(), top+"/d/implied/f", client.StatOptions{})
		must.OK(t, err)
		says(t, fmt.Sprintf("%o %s", e.Attr.Mode, e.Attr.ACL), "600 user::rw-,user:61003:rwx,group::---,mask::rw-,other::---")
		for _, c := range []client.AttrChange{{ACL: &shared}, {ACL: new(client.ACL)}, {DefaultACL: new(client.ACL)}} {
			verdict(t, "a writer who is not the owner", false, failure(s.sdk.SetAttr(eves, top+"/d/implied", "", c)))
		}
		for _, c := range []client.AttrChange{{ACL: new(client.ACL("junk"))}, {DefaultACL: &shared}} {
			if _, err := s.sdk.SetAttr(t.Context(), top+"/f", "", c); !errors.Is(err, errs.Invalid) {
				t.Errorf("an invalid ACL in %s: %v", top, err)
			}
		}
	}
	if _, err := s.sdk.SetAttr(t.Context(), "/bucket/acl-copy/f", "", client.AttrChange{ACL: &shared}); !errors.Is(err, errs.Unsupported) {
		t.Errorf("an ACL in a bucket: %v", err)
	}
}

func (s *modeSite) testMountWithoutACLs(t *testing.T) {
	t.Helper()
	point := s.mount(t, "noacl")
	for _, store := range []string{"/native", "/back", "/dir", "/from-index"} {
		if info, err := os.Stat(point + store + "/acls/f"); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s shows %v, %v", store, info, err)
		}
	}
}

// testRevokedACLs changes what a mount has cached, with no change of a mode.
func (s *modeSite) testRevokedACLs(t *testing.T, point string) {
	t.Helper()
	way, forBob := byKernel(t.Context(), point, eve), aclOf(t, strings.Replace(withEve, "61003", "61002", 1))
	each := func(do func(op, p string)) {
		for _, top := range []string{"/native/acls", "/back/acls", "/dir/acls"} {
			do("read", top+"/f")
			do("list", top+"/d/e")
		}
	}
	each(func(op, p string) {
		must.OK(t, unix.Setxattr(point+p, attr.AccessXattr, []byte(aclOf(t, withEve)), 0))
		verdict(t, p, true, way[op](p, ""))
		must.OK(t, failure(s.sdk.SetAttr(t.Context(), p, "", client.AttrChange{ACL: &forBob})))
	})
	each(func(op, p string) {
		must.Eventually(t, "Eve loses "+p, func() bool { return way[op](p, "") != nil })
		verdict(t, p, true, byKernel(t.Context(), point, bob)[op](p, ""))
	})
}
