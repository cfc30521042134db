package simulation

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/cachemaster/tree"
)

const volume = 1

// raft is the masters' state, and beside it a model of what the operations were meant to do.
type raft struct {
	w     *world
	empty *bbolt.Tx
	root  uint64
	index atomic.Uint64

	mu       sync.Mutex
	trees    tree.Overlay
	proposed time.Time // the last operation

	files    map[string][]byte // by name; never changed in place
	drafts   []*draft
	copies   map[uint64][]byte // what each job has seen
	holders  map[uint64]uint64 // the session that each segment was allocated to
	received map[uint64]bool   // segments whose workers have learned of them
	ended    map[uint64]bool   // sessions
}

func (r *raft) init(w *world, empty *bbolt.Tx) {
	r.w, r.empty, r.files, r.holders, r.ended = w, empty, map[string][]byte{}, map[uint64]uint64{}, map[uint64]bool{}
	r.received, r.copies = map[uint64]bool{}, map[uint64][]byte{}
	r.with(func(t *tree.Tx) {
		t.AddVolume(volume, 0, 0, 0)
		r.root = t.Volume(volume).GetRoot()
	})
}

// with calls f with the trees and the model locked.
func (r *raft) with(f func(*tree.Tx)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := r.trees.Begin(r.empty)
	if f(t); t.Err() != nil {
		r.w.fail("%v", t.Err())
	}
}

// apply needs the lock.
func (r *raft) apply(t *tree.Tx, op *api.TreeOp) *api.TreeResult {
	counter, session := t.Counter(), op.GetStamp().GetSession()
	result := t.Apply(op)
	r.index.Add(1)
	r.proposed = time.Now()
	r.w.note("raft: %v", entry{op, result})
	if r.ended[session] && (!result.GetExpired() || t.Counter() != counter) {
		r.w.fail("session %d has made a change after its end", session)
	}
	if result.GetExpired() || tree.Failure(result) != nil {
		return result
	}
	switch change := op.GetChange().(type) {
	case *api.TreeOp_EndSession:
		r.ended[change.EndSession] = true
	case *api.TreeOp_Unlink:
		delete(r.files, string(change.Unlink.GetAt().GetName()))
	case *api.TreeOp_Segments:
		for i := range uint64(change.Segments.GetAllocate()) {
			r.holders[result.GetId()+i] = session
		}
	case *api.TreeOp_Snapshot:
		r.noteStep(t, change.Snapshot)
	case *api.TreeOp_Commit:
		r.noteCommit(change.Commit, session, result.GetInode().GetVersion())
	}
	return result
}

func (r *raft) noteCommit(c *api.TreeCommit, session, version uint64) {
	d := r.drafts[c.GetDraft()]
	for _, id := range d.segments {
		if holder := r.holders[id]; holder != session {
			r.w.fail("session %d has committed bytes that were written under the lease of session %d", session, holder)
		}
	}
	if d.version == 0 {
		r.files[d.name] = d.applyTo(r.files[d.name])
	}
	if d.version = cmp.Or(d.version, version); d.version != version {
		r.w.fail("draft %d was committed twice", c.GetDraft())
	}
}

// entry prints an operation and its result.
type entry struct {
	op     *api.TreeOp
	result *api.TreeResult
}

func (e entry) String() string {
	op, lists := proto.CloneOf(&api.TreeOp{Change: e.op.GetChange()}), ""
	if s := op.GetSegments(); s != nil {
		lists = ranges(" seal", s.GetSeal()) + ranges(" deleted", s.GetDeleted())
		s.Seal, s.Deleted, s.Secondaries = nil, nil, nil
	} else if c := op.GetCommit(); c.GetInline() != nil {
		c.Inline.Data = nil
	}
	text := strings.NewReplacer("lengths:", "", "key:", "", "value:", "", `"`, "", "  ", " ").Replace(op.String()) + lists
	if stamp := e.op.GetStamp(); stamp != nil {
		text = fmt.Sprintf("[%d.%d] %s", stamp.GetSession(), stamp.GetNumber(), text)
	}
	if e.result.GetExpired() {
		return text + " -> expired"
	}
	return fmt.Sprintf("%s -> %d %s", text, e.result.GetId(), e.result.GetFailure())
}

// ranges prints numbers after a name, such as "seal 3 5-9"; nothing if there are none.
func ranges(name string, ids []uint64) string {
	if len(ids) == 0 {
		return ""
	}
	var b strings.Builder
	for i, id := range ids {
		if i == 0 || ids[i-1] != id-1 {
			fmt.Fprint(&b, " ", id)
		} else if i+1 == len(ids) || ids[i+1] != id+1 {
			fmt.Fprint(&b, "-", id)
		}
	}
	return name + b.String()
}
