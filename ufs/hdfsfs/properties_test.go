package hdfsfs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"testing"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

// web calls WebHDFS, which shares no code with the store.
func (c *cluster) web(t *testing.T, method, name, query string) []byte {
	t.Helper()
	at := netip.MustParseAddrPort(c.Address())
	u := url.URL{Scheme: "http", Host: netip.AddrPortFrom(at.Addr(), at.Port()+1).String(), Path: "/webhdfs/v1" + c.dir + "/" + name, RawQuery: "user.name=root&" + query}
	req, err := http.NewRequestWithContext(t.Context(), method, u.String(), http.NoBody)
	ufstest.Must(t, err)
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	ufstest.Must(t, err)
	body, err := io.ReadAll(resp.Body)
	if err := errors.Join(err, resp.Body.Close()); err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s of %s: %v %s", query, name, err, body)
	}
	return body
}

func (c *cluster) setACL(t *testing.T, name, spec string) {
	t.Helper()
	c.web(t, http.MethodPut, name, "op=SETACL&aclspec="+spec)
}

// wantACL compares the mode and the entries of the access ACL that are not in it.
func (c *cluster) wantACL(t *testing.T, name, want string) {
	t.Helper()
	var answer struct {
		Status struct {
			Permission string   `json:"permission"`
			Entries    []string `json:"entries"`
		} `json:"AclStatus"` //nolint:tagliatelle // Hadoop's
	}
	ufstest.Must(t, json.Unmarshal(c.web(t, http.MethodGet, name, "op=GETACLSTATUS"), &answer))
	got, _, _ := strings.Cut(strings.Join(append([]string{answer.Status.Permission}, answer.Status.Entries...), " "), " default:")
	if got != want {
		t.Errorf("%s has %q, want %q", name, got, want)
	}
}

func replace(t *testing.T, w ufstest.Writing, name string, c attr.Change) error {
	t.Helper()
	old, err := w.Store.Stat(t.Context(), name)
	ufstest.Must(t, err)
	d := ufstest.NewDraft(name)
	d.Attr = c
	_, err = w.Put(t.Context(), d, old.Tag, strings.NewReader("new"), 3)
	return err
}

const (
	annsACL    = "user::rw-,user:ann:rw-,group::---,group:audit:r--,other::---"
	defaultACL = "user::rwx,group::r-x,other::r-x,default:user::rwx,default:user:bob:rwx,default:group::r-x,default:other::---"
)

func TestReplacementKeepsACL(t *testing.T) {
	t.Parallel()
	for _, dirACL := range []string{"user::rwx,group::r-x,other::r-x", defaultACL} {
		c := newCluster(t)
		w, _ := c.writing(t, nil)
		w.Create(t, "plain", "old")
		w.Create(t, "acl", "old")
		c.setACL(t, "acl", annsACL)
		c.setACL(t, "", dirACL)
		ufstest.Must(t, errors.Join(replace(t, w, "plain", attr.Change{}), replace(t, w, "acl", attr.Change{})))
		c.wantACL(t, "plain", "644")
		c.wantACL(t, "acl", "660 user:ann:rw- group::--- group:audit:r--")
		ufstest.Must(t, replace(t, w, "acl", attr.Change{Mode: new(uint32(0o440))}))
		c.wantACL(t, "acl", "440 user:ann:rw- group::--- group:audit:r--")
	}
}

func TestACLsAreShown(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	w, _ := c.writing(t, nil)
	readOnly, _ := c.writing(t, map[string]string{ufs.OptionWrite: ufs.WriteNever})
	const shared = "user::rw-,user:65534:r--,group::---,group:0:rw-,mask::rw-,other::---"
	files := map[string][2]string{ // what HDFS has, and what is shown
		"shared":   {"user::rw-,user:nobody:r--,group::---,group:root:rw-,other::---", "600 " + shared},
		"stranger": {"user::rw-,user:no-such-user:---,group::r--,other::r--", "640 user::rw-,group::r--,mask::r--,other::---"},
		"no-mask":  {"user::rw-,user:nobody:r--,group::r--,mask::---,other::r--", "600 user::rw-,group::r--,mask::---,other::---"},
		"plain":    {"user::rw-,group::r--,other::---", "640 "},
	}
	for name, acl := range files {
		w.Create(t, name, "old")
		c.setACL(t, name, acl[0])
	}
	for _, opts := range []ufs.ListOptions{{}, {Recursive: true}} {
		n := 0
		for listed, err := range readOnly.Store.List(t.Context(), "", opts) {
			ufstest.Must(t, err)
			stated, err := readOnly.Store.Stat(t.Context(), listed.Path)
			ufstest.Must(t, err)
			for _, a := range []*attr.Attr{listed.Attr, stated.Attr} {
				if got := fmt.Sprintf("%o %s", a.Mode, a.ACL); got != files[listed.Path][1] {
					t.Errorf("%s shows %q, want %q", listed.Path, got, files[listed.Path][1])
				}
			}
			n++
		}
		if n != len(files) {
			t.Errorf("%+v lists %d files", opts, n)
		}
	}

	info, err := w.Store.Stat(t.Context(), "shared")
	ufstest.Must(t, errors.Join(err, replace(t, w, "shared", info.Attr.Known()))) // as write-back does
	c.wantACL(t, "shared", "660 user:nobody:r-- group::--- group:root:rw-")
	other, err := attr.ParseACL("user::rw-,user:1:rw-,group::---,mask::rw-,other::---")
	ufstest.Must(t, errors.Join(err, replace(t, w, "shared", attr.Change{}.WithACL(other))))
	c.wantACL(t, "shared", "600 user:nobody:r-- group::--- group:root:rw-")
}

func TestDefaultACLLimitsWhatIsNew(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	w, _ := c.writing(t, nil)
	c.setACL(t, "", defaultACL)
	w.Create(t, "dir/f", "x")
	c.wantACL(t, "dir", "770 user:bob:rwx group::r-x")
	c.wantACL(t, "dir/f", "660 user:bob:rwx group::r-x")
	d := ufstest.NewDraft("with-mode")
	d.Attr.Mode = new(uint32(0o644))
	w.Write(t, d, ufs.Absent, "x")
	c.wantACL(t, d.Path, "640 user:bob:rwx group::r-x")
}

// ACLs that were set stay in force when they are disabled, and cannot be read.
func TestWriteWithACLsAndPoliciesDisabled(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	w := c.intercepted(t, func(c *call) {
		switch c.method {
		case "getAclStatus", "setAcl":
			c.throw("org.apache.hadoop.hdfs.protocol.AclException",
				"The ACL operation has been rejected.  Support for ACLs has been disabled by setting dfs.namenode.acls.enabled to false.")
		case "setStoragePolicy":
			c.throw("java.io.IOException", "Failed to set storage policy since dfs.storage.policy.enabled is set to false.")
		}
	})
	w.Create(t, "plain", "old")
	c.web(t, http.MethodPut, "plain", "op=SETSTORAGEPOLICY&storagepolicy=ONE_SSD")
	ufstest.Must(t, replace(t, w, "plain", attr.Change{}))
	old := w.Create(t, "acl", "old")
	c.setACL(t, "acl", annsACL)
	if err := replace(t, w, "acl", attr.Change{}); !errors.Is(err, errs.Unsupported) {
		t.Errorf("replacing a file with an ACL: %v", err)
	}
	w.Want(t, old, "old")
	c.setACL(t, "", defaultACL)
	w.Create(t, "new", "x")
}

func TestReplacementKeepsLayout(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	w, s := c.writing(t, nil)
	ufstest.Must(t, testenv.PutHDFS(c.client, c.dir+"/f", []byte("old"), 2*blockSize, 2))
	c.web(t, http.MethodPut, "f", "op=SETSTORAGEPOLICY&storagepolicy=ONE_SSD")
	layout := func() string {
		st, err := s.status(t.Context(), "f", extras{})
		ufstest.Must(t, err)
		return fmt.Sprintf("%d replicas, blocks of %d, policy %d", st.GetBlockReplication(), st.GetBlocksize(), st.GetStoragePolicy())
	}
	want := layout()
	ufstest.Must(t, replace(t, w, "f", attr.Change{}))
	if got := layout(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
