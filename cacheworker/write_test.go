package cacheworker

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/ufs"
)

func bindWritable(r *secureRig) {
	r.expect("bind", true, r.w.mounts.apply(&api.Mounts{Version: 3, Mounts: []*api.UFSMount{
		{Id: testMount, Path: []byte("/"), Uri: "fake://store", BlockSize: mib, Options: map[string]string{ufs.OptionWrite: ufs.WriteThrough}},
		{Id: nestedMount, Path: []byte("/a/in/ner"), Uri: "fake://store", BlockSize: mib},
	}}))
}

func TestWritesNeedTheirGrant(t *testing.T) {
	r := newSecureRig(t, security.Required)
	bindWritable(r)
	grants := []access.Grant{{Level: access.Read, Path: "/"}, {Level: access.Write, Path: "/a"}}
	pass, err := r.master.SignPass(security.Pass{Rights: access.Rights{Name: "alice", Grants: grants}, Expiry: time.Now().Add(time.Hour)})
	r.expect("sign", true, err)
	c := r.mustConnect("tcp", r.ca.Transport(security.Client, ""), pass)
	for op, name := range api.DraftOp_name {
		for p, want := range map[string]errs.Kind{
			"/a/f": 0, "/b/f": errs.Permission, "/ab": errs.Permission, "/a/../b/f": errs.Invalid, "a/f": errs.Invalid,
			"/a/" + strings.Repeat("x", 64<<10-2): errs.Invalid, // the leader would never take its news
		} {
			head, _ := proto.Marshal(&api.DraftRequest{Op: api.DraftOp(op), Id: "AAAAAAAAAAAAAAAA", MountId: testMount, Path: []byte(p)})
			if _, err := c.Write(t.Context(), head, nil, make([]byte, 8192)); errs.KindOf(err) != want || want == 0 && err != nil {
				t.Errorf("%s %s: %v, want %v", name, p, err, want)
			}
		}
	}
}

func TestWriteTarget(t *testing.T) {
	r := newSecureRig(t, security.Required)
	bindWritable(r)
	if to, err := r.w.target(testMount, "/a/in/nerve"); err != nil || to.Path != "a/in/nerve" {
		t.Errorf("%v, %v", to, err)
	}
	for _, c := range []struct {
		mount uint64
		path  string
		want  errs.Kind
	}{{testMount, "/a/in", errs.IsDir}, {testMount, "/a/in/ner/f", errs.Stale}, {nestedMount, "/a/in/ner/f", errs.ReadOnly}, {nestedMount, "/f", errs.Stale}} {
		if _, err := r.w.target(c.mount, c.path); errs.KindOf(err) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
