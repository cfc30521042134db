package cluster

import (
	"errors"
	"os"
	"slices"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/api"
	"millrace/api/wire"
	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/session"
	"millrace/internal/testmode"
)

func (g granted) holdForLocks(t *testing.T) {
	const many = 600 // more than a page
	ctx, theirs, hers, first := bounded(t), g.admin.NewLocker(), g.ann.NewLocker(), []client.LockRange{{Exclusive: true}}
	secret, readable := g.entry(t, "secret/f").Inode().Number, g.entry(t, "shared/f").Inode().Number
	set := func(k *client.Locker, l client.Lock) error {
		_, conflict, err := k.Set(ctx, l, 0)
		if conflict != nil {
			err = unix.EAGAIN
		}
		return err
	}
	var all errgroup.Group
	all.SetLimit(64)
	for holder := range uint64(many) { // her first page is empty
		all.Go(func() error {
			return set(theirs, client.Lock{Holder: holder, Inode: secret, Ranges: []client.LockRange{{}}})
		})
	}
	held := client.Lock{Holder: many, Inode: readable, Ranges: first}
	must.OK(t, errors.Join(all.Wait(), set(theirs, held), set(theirs, client.Lock{Holder: many + 1, Path: "/elsewhere", Ranges: first})))

	root := g.entry(t, ".").Inode().Number // which she sees, and may not read
	for _, l := range []client.Lock{{Inode: secret, Ranges: first}, {Inode: root, Ranges: first}, {Path: "/elsewhere", Ranges: first}} {
		wantError(t, set(hers, l), client.ErrPermission)
		wantError(t, second(hers.Test(ctx, l, false)), client.ErrPermission)
	}
	if got := locksAt(t, g.ann, "/"); len(got) != 1 || got[0].Path != "/scratch/shared/f" {
		t.Errorf("she sees %+v", got)
	}

	// She unlocks the other's holder in her own session, and in theirs.
	wantError(t, set(hers, held), unix.EAGAIN)
	must.OK(t, set(hers, client.Lock{Holder: many, Inode: readable}))
	ann := g.dial(t, g.annsWay)
	reply, err := api.NewLockServiceClient(ann).SetLock(ctx, &api.TreeOp{
		Stamp:  wire.FromStamp(session.Stamp{Session: theirs.Session(), Number: 1 << 20, Floor: 1}),
		Change: &api.TreeOp_Lock{Lock: &api.TreeLock{Holder: many, Inode: readable}},
	})
	if err != nil || !reply.GetExpired() {
		t.Errorf("in another's session she got %v: %v", reply, err)
	}
	move := &api.TreeOp{
		Volume: g.entry(t, "ann/f").MountID,
		Change: &api.TreeOp_MoveLocks{MoveLocks: &api.TreeMoveLocks{From: []byte("/elsewhere"), To: []byte("/scratch/ann/moved")}},
	}
	if second(api.NewLockServiceClient(ann).SetLock(ctx, move)) == nil || second(api.NewTreeServiceClient(ann).Change(ctx, move)) == nil {
		t.Error("she has moved another's lock")
	}
	got := locksAt(t, g.admin, "/")
	for holder := range uint64(many + 2) {
		if len(got) != many+2 || !slices.ContainsFunc(got, func(l client.HeldLock) bool { return l.Holder == holder }) {
			t.Fatalf("%d locks are listed, want %d with that of holder %d", len(got), many+2, holder)
		}
	}
}

// TestReadersTakePartInLocking has a mount whose identity has only a read grant.
func TestReadersTakePartInLocking(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 1, 1, func(cfg *Config) { cfg.Secure = true }).begin(t)
	n.run(t, "access", "grant", "ann", "write", "/")
	dir, err := n.User(t.Context(), "ann")
	must.OK(t, err)
	writing, err := n.AddMount()
	must.OK(t, err)
	writing.Setenv("MILLRACE_SECURITY_DIR=" + dir)
	reading := n.mountOn(t, 0)
	launch(t, writing)
	for _, w := range tryLocks(t, writing.MountPoint, n.lockFiles(t, "/scratch/"), os.O_RDWR, nil) {
		r := openIn(t, program(t), reading.MountPoint+w.path, os.O_RDONLY)
		wantError(t, r.Lock(w.kind, unix.LOCK_SH|unix.LOCK_NB), unix.EAGAIN)
		must.OK(t, errors.Join(w.Pwrite([]byte("next"), 0), w.lock(unix.LOCK_UN), r.Lock(w.kind, unix.LOCK_SH|unix.LOCK_NB)))
		if got, err := r.ReadAll(); string(got) != "next" {
			t.Errorf("the reader of %s has %q (%v)", w.path, got, err)
		}
		wantError(t, w.lock(tryLock), unix.EAGAIN)
		must.OK(t, errors.Join(r.Lock(w.kind, unix.LOCK_UN), w.lock(tryLock)))
	}
}
