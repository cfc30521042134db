package namespace

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/ufs"
)

// maxRemembered bounds the names that are remembered of one under-store mount.
const maxRemembered = 16

// omissions remembers what lists of under-stores left out: how much of each
// kind since this master started, and the latest names. It is safe for
// concurrent use.
type omissions struct {
	now func() time.Time

	mu     sync.Mutex
	mounts map[uint64]*omitted
}

// omitted is what lists of one under-store mount left out.
type omitted struct {
	path   string // of the mount
	counts map[errs.Kind]int64
	names  []omittedName // the latest last
	more   time.Time     // when a name was forgotten for lack of space; zero: none was
}

type omittedName struct {
	ufs.LeftOut // its path is below the mount

	last time.Time
}

func newOmissions(now func() time.Time) *omissions {
	return &omissions{now: now, mounts: make(map[uint64]*omitted)}
}

// add enters a name that a list of m left out.
func (o *omissions) add(m fsm.Mount, name ufs.LeftOut) {
	o.mu.Lock()
	defer o.mu.Unlock()
	at := o.mounts[m.ID]
	if at == nil {
		at = &omitted{path: string(m.Path), counts: make(map[errs.Kind]int64)}
		o.mounts[m.ID] = at
	}
	at.counts[errs.KindOf(name.Err)]++
	at.names = slices.DeleteFunc(at.names, func(n omittedName) bool { return n.Path == name.Path })
	if len(at.names) == maxRemembered {
		at.names = slices.Delete(at.names, 0, 1)
		at.more = o.now()
	}
	at.names = append(at.names, omittedName{name, o.now()})
}

// passed forgets what a list of dir that began then and came to its end did not
// meet any more. all says that the list was of everything below dir, and not of
// its children alone.
func (o *omissions) passed(m fsm.Mount, dir string, all bool, began time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	at := o.mounts[m.ID]
	if at == nil {
		return
	}
	at.names = slices.DeleteFunc(at.names, func(n omittedName) bool {
		rest, in := strings.CutPrefix(n.Path, strings.TrimPrefix(below("/"+dir), "/"))
		return n.last.Before(began) && (n.Path == dir || in && (all || !strings.Contains(rest, "/")))
	})
	if all && dir == "" && at.more.Before(began) {
		at.more = time.Time{}
	}
}

// retain forgets the mounts that are not in the table any more.
func (o *omissions) retain(st *fsm.State) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for id := range o.mounts {
		if _, ok := st.MountByID(id); !ok {
			delete(o.mounts, id)
		}
	}
}

// LeftOut is what lists of one under-store mount left out lately.
type LeftOut struct {
	Mount string        // its path
	Names []ufs.LeftOut // the latest first, by their paths in the namespace
	More  bool          // others were forgotten for lack of space
}

// latest returns the latest names of each mount that has any, in the order of
// the mounts' paths.
func (o *omissions) latest() []LeftOut {
	o.mu.Lock()
	defer o.mu.Unlock()
	var list []LeftOut
	for _, at := range o.sorted() {
		if len(at.names) == 0 {
			continue
		}
		told := LeftOut{Mount: at.path, More: !at.more.IsZero()}
		for _, n := range slices.Backward(at.names) {
			told.Names = append(told.Names, ufs.LeftOut{Path: Absolute(at.path, n.Path), Err: n.Err})
		}
		list = append(list, told)
	}
	return list
}

// each tells how much was left out, by the path of the mount and the kind.
func (o *omissions) each(tell func(mount string, kind errs.Kind, count int64)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, at := range o.mounts {
		for kind, n := range at.counts {
			tell(at.path, kind, n)
		}
	}
}

// sorted returns the mounts in the order of their paths. The lock is held.
func (o *omissions) sorted() []*omitted {
	list := make([]*omitted, 0, len(o.mounts))
	for _, at := range o.mounts {
		list = append(list, at)
	}
	slices.SortFunc(list, func(a, b *omitted) int { return strings.Compare(a.path, b.path) })
	return list
}

// failureIn returns the first of what a list could not show that is a failure,
// and not a name that has no place in a tree of files.
func failureIn(list []ufs.LeftOut) error {
	for _, o := range list {
		if !errors.Is(o.Err, errs.Unsupported) {
			return o.Err
		}
	}
	return nil
}
