package cacheworker

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/ufs"
)

func bindWritable(r *secureRig) {
	r.expect("bind", true, r.w.mounts.Apply(&api.Mounts{Version: 3, Mounts: []*api.UFSMount{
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
		if api.DraftOp(op) == api.DraftOp_DRAFT_OP_LIST { // it has no path
			continue
		}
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

func TestRecoveryShowsWhatMayBeWritten(t *testing.T) {
	r := newSecureRig(t, security.Required)
	bindWritable(r)
	as := func(writes string) func(*api.DraftRequest, string) *api.DraftReply {
		grants := []access.Grant{{Level: access.Read, Path: "/"}, {Level: access.Write, Path: writes}}
		pass, err := r.master.SignPass(security.Pass{Rights: access.Rights{Name: "user", Grants: grants}, Expiry: time.Now().Add(time.Hour)})
		r.expect("sign", true, err)
		c := r.mustConnect("tcp", r.ca.Transport(security.Client, ""), pass)
		return func(in *api.DraftRequest, data string) *api.DraftReply {
			in.Id, in.MountId = "AAAAAAAAAAAAAAAA", testMount
			head, _ := proto.Marshal(in)
			answer, err := c.Write(t.Context(), head, []byte(data), make([]byte, 8192))
			reply := &api.DraftReply{}
			r.expect(in.GetOp().String(), true, errors.Join(err, proto.Unmarshal(answer, reply)))
			return reply
		}
	}
	alice, bob, list := as("/a"), as("/b"), &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_LIST, Length: 4096}
	alice(&api.DraftRequest{Op: api.DraftOp_DRAFT_OP_DISCARD, Path: []byte("/a/f"), Recover: true}, "secret")
	must.Eventually(t, "the file is kept", func() bool { return len(alice(list, "").GetRecovery()) == 1 })
	if got := bob(list, "").GetRecovery(); len(got) > 0 {
		t.Errorf("bob is shown %v", got)
	}
	read := &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_READ, Path: []byte("/b/f"), RecoveryId: "AAAAAAAAAAAAAAAA", Length: 6}
	if got := bob(read, ""); errs.Kind(got.GetKind()) != errs.NotFound {
		t.Errorf("bob reads %v", got)
	}
	read.Path = []byte("/a/f")
	if got := alice(read, ""); string(got.GetData()) != "secret" {
		t.Errorf("alice reads %v", got)
	}
}
