package edit

import (
	"cmp"
	"context"
	"errors"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/ufs"
)

const (
	// maxOutcomes bounds the answers that are kept for requests that come again.
	maxOutcomes = 32 << 10
	// maxPlans bounds how often a change is planned because writers get in its way.
	maxPlans = 64
	// callerTimeout is how long a silent caller may keep others from its paths.
	callerTimeout = 5 * time.Second
)

// Listener is told of single paths and whole trees that have changed. It must not wait.
type Listener func(paths, trees []string)

// Editor changes names. It is safe for concurrent use.
type Editor struct {
	ns     *namespace.Namespace
	stores *namespace.Stores
	tell   Listener
	touch  func(dirs []string)
	made   func(dirs []string)
	trees  Trees

	locks    locks
	reserved reservations
	outcomes *lru.Cache[outcomeKey, outcome]
	bases    *lru.Cache[string, string] // see dirs.go
}

// outcomeKey has the paths beside the ID, since it is these that a caller's rights cover.
type outcomeKey struct{ id, path, to string }

type outcome struct {
	info     ufs.Info
	err      error
	notBegun bool // the under-store is untouched, whatever the caller was told
}

// New makes an editor, and starts nothing.
func New(ns *namespace.Namespace, stores *namespace.Stores, now func() time.Time, tell Listener) *Editor {
	outcomes, _ := lru.New[outcomeKey, outcome](maxOutcomes) // fails for a size below one only
	bases, _ := lru.New[string, string](maxBases)
	return &Editor{
		ns: ns, stores: stores, tell: tell, touch: func([]string) {}, made: func([]string) {}, outcomes: outcomes, bases: bases,
		reserved: reservations{now: now, slots: fairshare.New(maxReservations), names: make(map[string]reservation)},
	}
}

// OnTouch has touch told of the directories that are made or changed. touch must not wait.
// OnTouch is called before the editor is used.
func (e *Editor) OnTouch(touch func(dirs []string)) { e.touch = touch }

// OnNewDirs has made told of the directories that a change may have brought about. made must
// not wait. OnNewDirs is called before the editor is used.
func (e *Editor) OnNewDirs(made func(dirs []string)) { e.made = made }

// TakeOver is for a new leader. The one before may have changed anything in the writable
// under-stores, whose paths are given, without having told anybody.
func (e *Editor) TakeOver(writable []string) {
	e.reserved.endBelow("/")
	e.outcomes.Purge() // what was not begun here may have been made there
	e.bases.Purge()
	if len(writable) > 0 {
		e.ns.Wrote(nil, writable)
		e.tell(nil, writable)
	}
}

// Do makes a change, and returns what is there afterwards; nil after a removal. Before it
// touches the under-store it calls announce, which returns nil once the caller has Found.
func (e *Editor) Do(ctx context.Context, r Request, announce func(Found) error) (*namespace.File, error) {
	if err := r.check(); err != nil {
		return nil, err
	}
	at, err := e.writable(r.Path)
	if errors.Is(err, errs.ReadOnly) && r.Op == Mkdir {
		return e.mkdirReadOnly(ctx, &r, err)
	}
	if err == nil && r.Op == Rename {
		err = ufs.CheckNotIndex(at.Mount.URI, r.To)
	}
	if err != nil {
		return nil, err
	}
	return e.providerOf(at.Mount).change(ctx, at, r, announce)
}

// change is a request that holds the locks of its paths.
type change struct {
	Request

	e        *Editor
	at       namespace.Place
	store    ufs.Writer
	attrs    ufs.Attributes   // nil if the under-store keeps none
	unlinker ufs.BatchRemover // nil unless it is an object store
	shown    ufs.Info         // what is at Path if the attribute index has a line for it
	acted    bool
}

// plan is what a lookup in the under-store has shown to be necessary.
type plan struct {
	found  ufs.Info
	cached bool // found is from the cache, without a lookup
	// act makes the change. If it is nil there is nothing to do, and found is the result.
	act func() (ufs.Info, error)
}

// once runs the change, unless it has been answered before.
func (c *change) once(ctx context.Context, announce func(Found) error) outcome {
	switch o, known := c.e.outcomes.Get(c.key()); {
	case o.notBegun:
		c.Found = nil
	case known:
		return o
	case c.Found == nil:
		c.e.outcomes.Add(c.key(), outcome{notBegun: true})
	}
	var o outcome
	if o.info, o.err = c.run(ctx, announce); !namespace.Passing(o.err) {
		c.e.outcomes.Add(c.key(), o)
	}
	return o
}

func (c *change) key() outcomeKey { return outcomeKey{c.ID, c.Path, c.To} }

func (c *change) run(ctx context.Context, announce func(Found) error) (ufs.Info, error) {
	if c.Found != nil { // an earlier leader may have gone on after this one took over
		if c.Op == Mkdir && c.Parents {
			defer c.e.announce(c.paths(), nil, c.e.dirsAbove(c.Path, func(string) bool { return false }))
		}
		defer c.e.changed(nil, c.paths()) // runs first, as announce requires
	}
	for range maxPlans {
		p, err := c.plan(ctx)
		if err != nil || p.act == nil {
			return p.found, err
		}
		if err := announce(found(p.found, p.cached)); err != nil {
			return ufs.Info{}, err
		}
		c.acted = true
		c.e.outcomes.Remove(c.key())
		info, err := p.act()
		if outdated := errs.KindOf(err) == errs.Stale || p.cached && errors.Is(err, errs.NotFound); !outdated {
			return info, fromStore(err)
		}
	}
	return ufs.Info{}, errs.Errorf(errs.Busy, "others keep replacing it").WithHint("try again")
}

// touched tells that the request's paths may have changed. what was or is there.
func (c *change) touched(what ...ufs.Info) {
	for _, i := range what {
		if i.Type == ufs.Dir {
			c.e.changed(nil, c.paths())
			return
		}
	}
	c.e.changed(c.paths(), nil)
}

// fromStore marks an error as the under-store's, which no other master could avoid.
func fromStore(err error) error {
	if err == nil {
		return nil
	}
	return &namespace.UFSError{Err: err}
}

// writable returns the place of p if its under-store may be changed.
func (e *Editor) writable(p string) (namespace.Place, error) {
	if err := namespace.CheckPath(p); err != nil {
		return namespace.Place{}, err
	}
	at, bound := e.ns.PlaceOf(p)
	switch {
	case !bound:
		return at, errs.Errorf(errs.ReadOnly, "no under-store is bound at %s or above it", p).WithHint("`millrace ufs ls` lists those that are bound")
	case !ufs.Writable(at.Mount.Options):
		return at, errs.Errorf(errs.ReadOnly, "the under-store at %s is read-only", at.Mount.Path).
			WithHint("to allow writing: millrace ufs set " + string(at.Mount.Path) + " write=through")
	}
	return at, ufs.CheckNotIndex(at.Mount.URI, p)
}

// mkdirReadOnly answers a mkdir where nothing can be made. As in POSIX, it counts for
// more that the name is taken, on which programs rely that make a path name by name.
func (e *Editor) mkdirReadOnly(ctx context.Context, r *Request, refusal error) (*namespace.File, error) {
	f, err := e.stat(ctx, r.Path, false)
	switch {
	case !exists(f.Info):
		return nil, cmp.Or(err, refusal)
	case r.Parents && f.Info.Type == ufs.Dir:
		return &f, nil
	}
	return nil, errs.Exists
}

// Xattrs returns the extended attributes of p.
func (e *Editor) Xattrs(ctx context.Context, p string) (map[string][]byte, error) {
	at, err := e.writable(p)
	if errors.Is(err, errs.ReadOnly) && at.Mount.Tree() == nil && !namespace.IsFileSystem(at.Mount) && e.ns.Index(at.Mount) == nil {
		return nil, errs.Errorf(errs.Unsupported, "a read-only bucket shows no extended attributes")
	}
	if err != nil && !errors.Is(err, errs.ReadOnly) {
		return nil, err
	}
	return e.providerOf(at.Mount).xattrs(ctx, at)
}
