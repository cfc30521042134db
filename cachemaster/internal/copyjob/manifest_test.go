package copyjob

import (
	"bytes"
	"compress/gzip"
	"io"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"millrace/cachemaster/internal/manifest"
	"millrace/internal/attr"
	"millrace/internal/must"
)

const head = `{"millrace_manifest":1}` + "\n"

func zipped(t *testing.T, text string) []byte {
	t.Helper()
	var b bytes.Buffer
	zip := gzip.NewWriter(&b)
	_, err := zip.Write([]byte(text))
	must.OK(t, err)
	must.OK(t, zip.Close())
	return b.Bytes()
}

func scanAll(data []byte) (all []record, _ error) {
	err := scanManifest(bytes.NewReader(data), &manifest.Head{}, func(r *record) bool {
		all = append(all, *r)
		return true
	})
	return all, err
}

// TestManifestFormat holds the text that releases have written.
func TestManifestFormat(t *testing.T) {
	t.Parallel()
	const acl = "user::rwx,user:1001:r-x,group::---,mask::r-x,other::---"
	shared, err := attr.ParseACL(acl)
	must.OK(t, err)
	const text = head + `{"path":"","type":"dir","mode":488,"uid":0,"gid":7}
{"path":"a%FF%25","type":"file","size":3,"mtime_ns":-5,"inode":"g","xattrs":{"user.empty":"","user.x":"AQ=="}}
{"path":"d/","type":"dir"}
{"path":"d/<l>","type":"symlink","link":"../%FE"}
{"path":"tty","type":"char","device":1024}
{"path":"work/","type":"dir","mode":448,"acl":"` + acl + `","default_acl":"user::rwx,group::r-x,other::---"}
`
	none := attr.Change{Xattrs: map[string][]byte{}}
	records := []record{
		{kind: syscall.S_IFDIR, attr: attr.Change{Mode: new(uint32(0o750)), UID: new(uint32(0)), GID: new(uint32(7)), Xattrs: none.Xattrs}.WithStoredACLs("", "")},
		{key: "a\xff%", kind: syscall.S_IFREG, size: 3, group: "g", attr: attr.Change{MTime: new(time.Unix(0, -5)), Xattrs: map[string][]byte{"user.empty": {}, "user.x": {1}}}},
		{key: "d/", kind: syscall.S_IFDIR, attr: none},
		{key: "d/<l>", kind: syscall.S_IFLNK, link: "../\xfe", attr: none},
		{key: "tty", kind: syscall.S_IFCHR, device: 1024, attr: none},
		{key: "work/", kind: syscall.S_IFDIR, attr: none.WithACL(shared).WithStoredACLs(shared, attr.ACLOf(0o750))},
	}
	if got, err := scanAll(zipped(t, text)); err != nil || !reflect.DeepEqual(got, records) {
		t.Errorf("read %+v: %v", got, err)
	}
	var b bytes.Buffer
	w, err := manifest.NewWriter(&b, nil)
	must.OK(t, err)
	for i := range records {
		must.OK(t, w.Add(records[i].line()))
	}
	must.OK(t, w.Close())
	zip, err := gzip.NewReader(&b)
	must.OK(t, err)
	if got, err := io.ReadAll(zip); err != nil || string(got) != text {
		t.Errorf("wrote\n%s%v", got, err)
	}
}

func TestBadManifests(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                                                                        "first line",
		`{"millrace_manifest":2}`:                                                 "later release",
		head + `{"path":"../x","type":"file"}`:                                    "no path",
		head + `{"path":"/x","type":"file"}`:                                      "no path",
		head + `{"path":"/","type":"dir"}`:                                        "no path",
		head + `{"path":"x","type":"dir"}`:                                        "cannot have the type",
		head + `{"path":"","type":"symlink","link":"x"}`:                          "cannot have the type",
		head + `{"path":"x","type":"symlink"}`:                                    "cannot have the type",
		head + `{"path":"x","type":"file","acl":"user:ann:r--"}`:                  "no entry of an ACL",
		head + `{"path":"x","type":"door"}`:                                       "cannot have the type",
		head + `{"path":"x","type":"file","xattrs":{"trusted.x":""}}`:             "does not begin",
		head + `{"path":"b","type":"file"}` + "\n" + `{"path":"a","type":"file"}`: "out of order",
		head + `{"path":`:                                                         "unexpected end",
	} {
		if _, err := scanAll(zipped(t, text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
	whole := zipped(t, head+`{"path":"","type":"dir"}`+"\n")
	for n := range whole {
		if _, err := scanAll(whole[:n]); err == nil {
			t.Errorf("its first %d of %d bytes pass for a manifest", n, len(whole))
		}
	}
}
