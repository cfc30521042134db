package client

import (
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/filelock"
	"millrace/internal/session"
)

// LockRange is the locked bytes from Start to End, both included. An End of math.MaxInt64 is the
// file's end, however it grows.
type LockRange = filelock.Range

// Lock is all that one holder has locked of one file.
type Lock struct {
	// Holder is the caller's number for it. It stays with the file that it named first.
	Holder uint64
	// Inode names a file of a native under-store; if it is 0, Path names another one.
	Inode uint64
	Path  string
	// Flock says that it is a lock of flock(2), not of fcntl(2). The two kinds never conflict.
	Flock  bool
	Ranges []LockRange // in order, without overlap

	// The process that took it.
	PID, UID uint32
	Command  string
}

// HeldLock is a lock as Client.Locks lists it. It always has a Path.
type HeldLock struct {
	Lock

	Removed bool   // its native file has lost that path
	Client  string // the Config.Name of the holder's client, such as a mount and its host
	Owner   string // the identity of that client; empty without security
	Since   time.Time
}

// Locks returns the locks at and below a path whose files the caller may read.
func (c *Client) Locks(ctx context.Context, path string) (all []HeldLock, err error) {
	if path, err = clean("list locks", path); err != nil {
		return nil, err
	}
	for cursor := []byte(nil); ; {
		var reply *api.ListLocksReply
		err := c.masters.Call(ctx, "list locks", path, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
			reply, err = api.NewLockServiceClient(cc).ListLocks(ctx, &api.ListLocksRequest{Path: []byte(path), After: cursor})
			return err
		})
		if err != nil {
			return nil, err
		}
		for _, held := range reply.GetLocks() {
			all = append(all, heldLockOf(held))
		}
		if cursor = reply.GetCursor(); len(cursor) == 0 {
			return all, nil
		}
	}
}

func heldLockOf(held *api.HeldLock) HeldLock {
	m := held.GetLock()
	return HeldLock{
		Holder: m.GetHolder(), Inode: m.GetInode(), Path: string(m.GetPath()), Flock: m.GetFlock(), Ranges: wire.ToRanges(m.GetRanges()),
		PID: m.GetPid(), UID: m.GetUid(), Command: string(m.GetCommand()),
		Removed: held.GetRemoved(), Client: string(held.GetClient()), Owner: held.GetOwner(), Since: time.Unix(0, m.GetSinceNs()),
	}
}

// Locker sets locks in the cluster, as a mount does. Those of one Locker never conflict with each
// other: its user decides among them. They belong to the client's session, and end with it. Calls
// are ErrUnsupported until all masters know locks. It is safe for concurrent use.
type Locker struct {
	session *session.Keeper
	crash   *crashRecords
	group   uint64
}

// NewLocker returns a Locker without locks.
func (c *Client) NewLocker() *Locker {
	return &Locker{session: c.trees.session, crash: &c.crash, group: rand.Uint64()}
}

func (k *Locker) message(l Lock) *api.TreeLock {
	m := &api.TreeLock{
		Holder: l.Holder, Group: k.group, Inode: l.Inode, Flock: l.Flock, Ranges: wire.FromRanges(l.Ranges),
		Pid: l.PID, Uid: l.UID, Command: []byte(l.Command),
	}
	if l.Inode == 0 {
		m.Path = []byte(l.Path)
	}
	return m
}

// Session returns the client's session, as far as it knows; 0 if it has none. Locks that were set
// in another one are lost.
func (k *Locker) Session() uint64 { return k.session.Current() }

// Set replaces what the holder has by the ranges of l, unless it returns a conflict. It says in which
// session it did, or tried to. fence is that of what the holder has, or 0: if this has ended, Set fails. After
// an error the ranges may be the old ones or the new.
func (k *Locker) Set(ctx context.Context, l Lock, fence uint64) (in uint64, conflict *LockRange, err error) {
	if err := k.crash.awaitFenced(ctx); err != nil {
		return 0, nil, err
	}
	op := &api.TreeOp{Fence: fence, Change: &api.TreeOp_Lock{Lock: k.message(l)}}
	err = k.session.Change(ctx, func(ctx context.Context, cc *grpc.ClientConn, stamp session.Stamp) (bool, error) {
		op.Stamp = wire.FromStamp(stamp)
		reply, err := api.NewLockServiceClient(cc).SetLock(ctx, op)
		if in, conflict = stamp.Session, wire.ToRange(reply.GetConflict()); reply.GetExpired() {
			return true, session.ErrNeverMade
		}
		return false, err
	})
	return in, conflict, err
}

// Test returns what would be in the way of l. With wait, the leader waits up to a second for that to
// go. Afterwards Session is up to date.
func (k *Locker) Test(ctx context.Context, l Lock, wait bool) (conflict *LockRange, err error) {
	for expired, tries := true, 0; expired && err == nil; tries++ {
		if tries == 2 {
			return nil, session.ErrUncertain
		}
		err = k.session.Renew(ctx, func(ctx context.Context, cc *grpc.ClientConn, id uint64) (bool, error) {
			reply, err := api.NewLockServiceClient(cc).TestLock(ctx, &api.TestLockRequest{Session: id, Lock: k.message(l), Wait: wait})
			expired, conflict = reply.GetExpired(), wire.ToRange(reply.GetConflict())
			return expired, err
		})
	}
	return conflict, err
}

// WasRemoved reports whether the leader knows that the last file at a path was removed. If not, one that is
// missing may have been renamed, and others may lock it by its new path.
func (k *Locker) WasRemoved(ctx context.Context, path string) (removed bool, err error) {
	err = k.session.Renew(ctx, func(ctx context.Context, cc *grpc.ClientConn, id uint64) (bool, error) {
		reply, err := api.NewLockServiceClient(cc).TestLock(ctx, &api.TestLockRequest{Session: id, Lock: k.message(Lock{Path: path})})
		removed = reply.GetRemoved()
		return reply.GetExpired(), err
	})
	return removed, err
}
