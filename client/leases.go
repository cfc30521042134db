package client

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/client/internal/dirlease"
	"millrace/internal/errs"
	"millrace/internal/leader"
	"millrace/internal/wait"
)

// How Trees uses read leases; see package dirlease.

const (
	// renewalTimeout is for how long a renewal is waited for. The leases have expired by then.
	renewalTimeout = 3 * time.Second
	// leaveTimeout bounds the call by which changes need not wait for that.
	leaveTimeout = 250 * time.Millisecond
	// joinPause follows a refusal.
	joinPause = time.Second
)

// UseLeases has Lookup, Stat and ReadDir answer from a cache, which the leader keeps current: their answers are the same,
// and mostly need no call. In return the changes of others wait for this client, for 2 s if it is paused or cut
// off. It is for mounts.
func (t *Trees) UseLeases() {
	if !t.c.cfg.Passive {
		t.leasing.Do(func() { t.c.tasks.start(t.keepLeases) })
	}
}

// cached returns a copy of an entry from the cache, which may be nil, that counts as asked for at a time.
func cached(e *Entry, asked time.Time) *Entry {
	if e == nil {
		return nil
	}
	own := *e
	own.Asked = asked
	return &own
}

// itemOf returns what the cache gets of an entry, which may be nil, and its message.
func itemOf(e *Entry, m *api.Entry) dirlease.Item[*Entry] {
	if e == nil || e.Inode() == nil || m.GetLease() == 0 {
		return dirlease.Item[*Entry]{}
	}
	return dirlease.Item[*Entry]{
		Value: cached(e, time.Time{}), Inode: e.Inode().Number, Path: e.Path, Lease: m.GetLease(), Holder: m.GetHolder(), Reported: e.WriteBack,
	}
}

// learn enters the answer to a lookup. e is nil if nothing was found.
func (t *Trees) learn(asked dirlease.Request, r *api.TreeLookupRequest, reply *api.TreeLookupReply, e *Entry) {
	t.leases.Put(asked, itemOf(e, reply.GetEntry()))
	if reply.GetComplete() {
		t.leases.PutPage(asked, r.GetInode(), string(reply.GetDir()), "", "", pathTexts(reply.GetNames()))
	}
	if reply.GetLeased() {
		t.leases.PutName(asked, r.GetInode(), string(reply.GetDir()), string(r.GetName()), reply.GetEntry().GetAttr().GetInode().GetNumber())
	}
}

// learnPage enters the page of a leased directory that follows a cursor.
func (t *Trees) learnPage(asked dirlease.Request, dir uint64, cursor string, reply *api.TreeReadDirReply, page DirPage) {
	if cursor == "" && page.Cursor == "" {
		whole := dirlease.Listing[*Entry]{Names: slices.Clone(page.Names), Items: make([]dirlease.Item[*Entry], len(page.Entries))}
		for i, e := range page.Entries {
			whole.Items[i] = dirlease.Item[*Entry]{Value: cached(e, e.Asked), Inode: e.Inode().Number, Path: e.Path, Lease: reply.GetEntries()[i].GetLease()}
		}
		t.leases.PutListing(asked, dir, string(reply.GetLeased()), whole)
	}
	t.leases.PutPage(asked, dir, string(reply.GetLeased()), cursor, page.Cursor, page.Names)
}

// cachedPage returns all of a directory.
func (t *Trees) cachedPage(dir uint64) (page DirPage, ok bool) {
	now := time.Now()
	whole := t.leases.Listing(dir)
	if whole == nil {
		return page, false
	}
	for _, item := range whole.Items {
		asked := now
		if item.Lease == 0 {
			asked = item.Value.Asked
		}
		page.Entries = append(page.Entries, cached(item.Value, asked))
	}
	page.Names = slices.Clone(whole.Names)
	return page, true
}

// beginChange drops the cached answers that an operation concerns.
func (t *Trees) beginChange(op *api.TreeOp) *dirlease.Change[*Entry] {
	var names []dirlease.Name
	for _, at := range wire.NamesOf(op) {
		names = append(names, dirlease.Name{Dir: at.GetDir(), Name: string(at.GetName()), Path: string(at.GetPath())})
	}
	return t.leases.Change(wire.InodeOf(op), names...)
}

// commitInode has send make a commit as this holder's own change, unless it is by path, with an inode of 0.
func (t *Trees) commitInode(inode uint64, c *api.DraftCommit, send func() (*api.DraftReply, error)) (*api.DraftReply, error) {
	if inode == 0 {
		return send()
	}
	own := t.leases.Change(inode)
	c.Holder = own.Holder
	reply, err := send()
	if err != nil {
		own.Fail()
		return reply, err
	}
	e, _ := entryOf(reply.GetEntry(), 0, time.Time{}) // the caller tells
	own.End(itemOf(e, reply.GetEntry()))
	return reply, nil
}

// namedAfter returns the inodes that the names of an operation have after it, as far as its result e tells.
func namedAfter(op *api.TreeOp, e *Entry) []uint64 {
	switch rename := op.GetRename(); {
	case e == nil, op.GetMake().GetUnnamed():
	case op.GetMake() != nil, op.GetLink() != nil:
		return []uint64{e.Inode().Number}
	case op.GetUnlink() != nil:
		return []uint64{0}
	case rename != nil && !rename.GetExchange() && (e.Dir || e.Inode().Links == 1): // two names of one file both stay
		return []uint64{0, e.Inode().Number}
	}
	return nil
}

// isAnswer reports whether an attempt of a change has left nothing that may yet be committed.
func isAnswer(err error) bool {
	switch errs.KindOf(err) {
	case errs.Exists, errs.NotFound, errs.NotEmpty, errs.NotDir, errs.IsDir, errs.Permission, errs.Invalid, errs.Stale, errs.NotLeader:
		return true
	default:
		return err == nil
	}
}

// keepLeases renews the leases while they are used, until ctx ends.
func (t *Trees) keepLeases(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-t.leases.Wanted():
		case <-ctx.Done():
		}
		var err error
		for err == nil && !t.c.suspended.Load() && !t.leases.Idle() {
			err = t.session.Renew(ctx, t.renewLeases)
		}
		if t.leaveLeases(ctx); err != nil {
			_ = wait.For(ctx, joinPause) // the loop tells
		}
	}
}

// renewLeases is one attempt. After a failure nobody knows which recalls were lost, so all leases are.
func (t *Trees) renewLeases(ctx context.Context, cc *grpc.ClientConn, session uint64) (expired bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, renewalTimeout)
	defer cancel()
	r := t.leases.Renew()
	reply, err := api.NewSessionServiceClient(cc).RenewLeases(ctx, &api.RenewLeasesRequest{Session: session, Holder: r.Holder, Left: r.Left, Used: r.Used})
	if err != nil {
		t.leases.Leave()
		return false, err
	}
	t.leases.Renewed(r, reply.GetHolder(), time.Duration(reply.GetValidMs())*time.Millisecond, reply.GetRecalled())
	return reply.GetExpired(), nil
}

// leaveLeases drops all, and tells the leader, also after the end of ctx. If that fails, they expire.
func (t *Trees) leaveLeases(ctx context.Context) {
	t.leases.Leave()
	r := t.leases.Renew()
	if r.Left == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	_ = t.c.masters.Retry(ctx, leader.IfRefused, func(ctx context.Context, cc *grpc.ClientConn) error {
		_, err := api.NewSessionServiceClient(cc).RenewLeases(ctx, &api.RenewLeasesRequest{Left: r.Left, Used: r.Used})
		return err
	})
	t.leases.Renewed(r, 0, 0, nil)
}
