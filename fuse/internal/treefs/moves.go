package treefs

import (
	"context"
	"path"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/procstatus"
	"millrace/fuse/internal/shared"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

// The kernel caches the names of a tree for a moment, in which another host may move them. The
// leader's answers have present paths, which tell.

// mayBeMisnamed reports whether the kernel may have come to n by a cached name that it has lost. p
// is its present path; "" if it has none. The request came at a time, since when it may have waited for a leader.
func (t *FS) mayBeMisnamed(n *node, p string, came time.Time) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return p != n.name && came.Before(n.named) && p != t.moves.follow(n.name, n.nameSince)
}

// wasMovedOrRemoved is mayBeMisnamed for the leader's answer about n, which has the last path of
// what was removed.
func (t *FS) wasMovedOrRemoved(n *node, e *client.Entry, came time.Time) bool {
	return t.mayBeMisnamed(n, e.Path, came) || e.Inode().Links == 0 && t.mayBeMisnamed(n, "", came)
}

// nameOf returns the path by which the kernel knows the node of e, whose directories may have been renamed.
func (t *FS) nameOf(n *node, e *client.Entry) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.name == e.Path {
		return n.name
	}
	return t.moves.follow(n.name, n.nameSince)
}

// isGone reports whether a GETATTR has come by a name that the node has lost. One of an open file, or
// of a directory that was only moved, may have come by a descriptor, for which nothing is repeated.
func (t *FS) isGone(n *node, known, fresh *client.Entry, came time.Time) bool {
	return (known == nil || known.Dir && fresh.Inode().Links == 0) && t.wasMovedOrRemoved(n, fresh, came)
}

// mustLookAgain reports whether a thread that changes attributes has come to n by a cached name which another host has
// moved, and is to look it up again. The kernel repeats no call by a descriptor.
func (t *FS) mustLookAgain(pid uint32, n *node) bool {
	came := time.Now()
	n.mu.Lock()
	cached := came.Before(n.named) && n.unsaved == nil
	if n.mu.Unlock(); !cached {
		return false
	}
	e, err := t.Leader.Stat(t.Req.Life, n.inode)
	if err != nil || !t.hasLostName(n, e, came) {
		return false // the change meets the error
	}
	byDescriptor, err := procstatus.ChangesByDescriptor(t.Req.Life, pid)
	if err != nil {
		byDescriptor = n.known() != nil
	}
	return !byDescriptor && t.Retries.ExpectOnce(pid, n.id, n.path())
}

// misname enters that the kernel has n at a path that it has lost. It returns that, and for how long the kernel may go by it.
func (t *FS) misname(n *node) (string, time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.misnamed = true
	return t.moves.follow(n.name, n.nameSince), time.Until(n.named)
}

// replyMisnamed answers a lookup in a misnamed directory with a node that is misnamed too, so that the request
// which follows sends the thread back. The lookup itself cannot: if it was to revalidate a name, the kernel takes
// ESTALE as the end of that name alone, and asks in the same directory again.
func (t *FS) replyMisnamed(out *gofuse.EntryOut, e *client.Entry, dir *node, name string) {
	p, left := t.misname(dir)
	t.misname(t.replyAt(out, e, shared.Join(p, name), max(left-kernel.AttrGrace, 1)))
	out.SetEntryTimeout(0)
	out.SetAttrTimeout(0)
}

// mayExist reports whether a name that a misnamed directory lacks may be at the path which the
// kernel has in mind. If not, it is missing either way, and who makes it is sent back then: the
// kernel repeats mkdir(2) and its like when they answer ESTALE, but not when their lookups do.
func (t *FS) mayExist(ctx context.Context, dir *node, name string) bool {
	p, _ := t.misname(dir)
	_, err := t.Client.Stat(ctx, shared.Join(p, name), client.StatOptions{})
	return errs.KindOf(err) != errs.NotFound
}

// checkName is errs.Stale if a thread that has come to n, on its way to a name, is to look again first.
func (t *FS) checkName(pid uint32, n *node, name string) error {
	n.mu.Lock()
	misnamed := n.misnamed && time.Now().Before(n.named)
	if n.mu.Unlock(); misnamed && t.Retries.ExpectOnce(pid, n.id, name) {
		return errs.Stale
	}
	return nil
}

// maxMoves bounds the moves that are remembered. Without one, a path is looked up again in vain.
const maxMoves = 256

// moves are this mount's last renames of directories, which the kernel knows of. It is safe for
// concurrent use.
type moves struct {
	mu   sync.Mutex
	last []move
}

type move struct {
	from, to string
	at       time.Time
}

func (m *moves) add(from, to string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last = append(m.last[max(len(m.last)+1-maxMoves, 0):], move{from, to, time.Now()})
}

// follow returns where the moves since a time have taken a path.
func (m *moves) follow(p string, since time.Time) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, one := range m.last {
		if rest, below := nspath.Rel(p, one.from); below && one.at.After(since) {
			p = path.Join(one.to, rest)
		}
	}
	return p
}
