package kernel

import (
	"path"
	"sync"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// Retry is the answer on which the kernel looks the whole path up again and repeats the call, unseen
// by the program. It does that once for each call, so the repeated request must get a final answer.
const Retry = gofuse.Status(syscall.ESTALE)

const (
	// RetryTimeout is for how long a retry is expected; the kernel makes it at once.
	RetryTimeout = 2 * time.Second
	// openAfterLookup is how soon an OPEN follows the lookup of the same call. A later one is of
	// another call, which may be retried too.
	openAfterLookup = 250 * time.Millisecond
	maxRetries      = 2048
)

// Retries remembers the threads that were answered with Retry, since a request does not say that it
// is a repetition. It is safe for concurrent use.
//
// A path node recognizes a retry by its path. In a tree the path may have changed, so a retry is
// followed by its last name to the node that the lookup finds.
type Retries struct {
	mu       sync.Mutex
	expected *simplelru.LRU[retryKey, retry]
}

// NewRetries returns an empty table.
func NewRetries() *Retries {
	expected, _ := simplelru.NewLRU[retryKey, retry](maxRetries, nil) // the size is positive
	return &Retries{expected: expected}
}

// retryKey is a thread and at most one of the other fields. Threads that this process cannot see are all 0.
type retryKey struct {
	pid        uint32
	path, name string
	node       uint64
}

type retry struct {
	until   time.Time
	toWrite bool
	looked  bool   // its lookup is done, so the name no longer stands for any node
	name    string // at the key of the thread alone: the last one that it was to look up
}

// The lock is held for put, putName, has and remove.

func (r *Retries) put(k retryKey, timeout time.Duration, toWrite bool) {
	r.expected.Add(k, retry{until: time.Now().Add(timeout), toWrite: toWrite})
}

func (r *Retries) putName(pid uint32, p string, toWrite bool) {
	r.put(retryKey{pid: pid, name: path.Base(p)}, RetryTimeout, toWrite)
	r.expected.Add(retryKey{pid: pid}, retry{name: path.Base(p)})
}

func (r *Retries) has(k retryKey) bool {
	x, ok := r.expected.Peek(k)
	return ok && time.Now().Before(x.until)
}

func (r *Retries) remove(k retryKey) {
	if k.pid != 0 { // else another thread may retry too
		r.expected.Remove(k)
	}
}

// IsRepeated reports whether a thread's request about a path is a retry. If not, a retry is expected
// from now on.
func (r *Retries) IsRepeated(pid uint32, p string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := retryKey{pid: pid, path: p}
	if r.has(k) {
		r.remove(k)
		return true
	}
	r.put(k, RetryTimeout, false)
	return false
}

// Served ends a thread's call about a path, so that its next call is not taken for a retry.
func (r *Retries) Served(pid uint32, p string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remove(retryKey{pid: pid, path: p})
}

// Expect notes that a thread is to look up the last name of p again, and whether it will write.
func (r *Retries) Expect(pid uint32, p string, toWrite bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.putName(pid, p, toWrite)
}

// ExpectOnce is Expect for a thread that has come to a node by an outdated name, on its way to p.
// It reports false if the thread comes there again: then it has not found the node by name.
func (r *Retries) ExpectOnce(pid uint32, node uint64, p string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := retryKey{pid: pid, node: node}
	if r.has(k) {
		return false
	}
	r.put(k, RetryTimeout, false)
	r.putName(pid, p, true) // it may write
	return true
}

// CameBack reports whether a thread's retry has brought it to a node with an outdated name, now or a moment ago. A
// retry looks all names up, so the thread has begun there, by a descriptor or its working directory.
func (r *Retries) CameBack(pid uint32, node uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, _ := r.expected.Peek(retryKey{pid: pid})
	byName, byNode := retryKey{pid: pid, name: last.name}, retryKey{pid: pid, node: node}
	if x, _ := r.expected.Peek(byName); !x.looked && r.has(byName) {
		r.put(byNode, RetryTimeout, false)
	}
	return r.has(byNode)
}

// Expects reports whether a thread's lookup of a name is a retry, and whether the thread will write.
func (r *Retries) Expects(pid uint32, name string) (expected, toWrite bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	x, ok := r.expected.Peek(retryKey{pid: pid, name: name})
	expected = ok && time.Now().Before(x.until)
	return expected, expected && x.toWrite
}

// Found notes the node that an expected lookup has found.
func (r *Retries) Found(pid uint32, name string, node uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	// The name stays for a moment: the kernel looks it up once more if its node has changed.
	k := retryKey{pid: pid, name: name}
	if x, _ := r.expected.Peek(k); pid != 0 && time.Until(x.until) > openAfterLookup {
		r.expected.Add(k, retry{until: time.Now().Add(openAfterLookup), toWrite: x.toWrite, looked: true})
	}
	r.put(retryKey{pid: pid, node: node}, openAfterLookup, false)
}

// Missed notes that a lookup has found nothing. If that was a retry, it can only go on to make the name. If a
// directory on its way was missing, it has ended.
func (r *Retries) Missed(pid uint32, name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, _ := r.expected.Peek(retryKey{pid: pid})
	for _, k := range []retryKey{{pid: pid, name: name}, {pid: pid, name: last.name}} {
		if x, ok := r.expected.Peek(k); ok {
			x.looked = true
			r.expected.Add(k, x)
		}
	}
}

// Arrived reports whether a thread that opens a node, or with 0 makes a name, was expected. Only
// a thread that is known may arrive without a lookup, as by a descriptor in /proc.
func (r *Retries) Arrived(pid uint32, p string, node uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	byName, byNode := retryKey{pid: pid, name: path.Base(p)}, retryKey{pid: pid, node: node}
	x, _ := r.expected.Peek(byName)
	expected := r.has(byNode) || (pid != 0 && !x.looked || node == 0) && r.has(byName)
	r.remove(byName)
	r.remove(byNode)
	return expected
}

// SavedRetry is an expected retry in a handover.
type SavedRetry struct {
	PID             uint32
	Path, Name      string
	Node            uint64
	ToWrite, Missed bool
	Left            time.Duration
}

// Save returns those that were expected when the mount began to hold requests back.
func (r *Retries) Save(held time.Time) (all []SavedRetry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, k := range r.expected.Keys() {
		if x, _ := r.expected.Peek(k); x.until.After(held) {
			all = append(all, SavedRetry{k.pid, k.path, k.name, k.node, x.toWrite, x.looked, x.until.Sub(held)})
		}
	}
	return all
}

// Restore is the reverse of Save. The pause between them does not count.
func (r *Retries) Restore(all []SavedRetry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range all {
		r.expected.Add(retryKey{s.PID, s.Path, s.Name, s.Node}, retry{until: time.Now().Add(s.Left), toWrite: s.ToWrite, looked: s.Missed})
	}
}
