package namespace

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/ufs"
)

// maxStats bounds the lookups of under-stores that are under way at a time.
const maxStats = 256

// errStopping is why a namespace that ends refuses work.
var errStopping = errors.New("this master is stopping")

// Namespace answers what is where: it resolves paths through the mount table,
// asks the under-stores, and keeps their answers for as long as the mounts'
// freshness allows. It is safe for concurrent use.
type Namespace struct {
	cfg    Config
	now    func() time.Time
	state  func() *fsm.State
	stores *Stores
	cache  *metaCache
	// providerOf returns what answers for the names of a mount.
	providerOf func(fsm.Mount) provider

	// changed is told of the paths at which a listing has contradicted the cache.
	changed func(paths []string)

	overlay Overlay
	outages sync.Map // has the IDs of the mounts with write-back whose under-stores do not answer

	indexMu    sync.Mutex
	indexes    map[uint64]*mountIndex
	indexReads flights[lookupKey, error]
	attrLog    AttrLog

	omissions *omissions
	baseline  *baseline

	detached    detached
	stats       flights[lookupKey, statAnswer]
	lookupSlots *semaphore.Weighted
	siblings    *siblings
	walks       *treeWalks
	areas       *areas

	renewals *renewals

	listMu sync.Mutex
	lists  map[listKey]*listing

	hits, misses atomic.Int64 // of the cache
}

// statKey names an answer that callers may share: a path of an under-store
// mount as that was since its last change.
type statKey struct {
	mount, changed uint64
	path           string
}

func keyOf(m fsm.Mount, p string) statKey { return statKey{mount: m.ID, changed: m.Changed, path: p} }

// lookupKey names a lookup that callers may share: none that began before an invalidation or a write.
type lookupKey struct {
	statKey

	invalidated, wrote uint64
}

// listKey names a listing that callers may share.
type listKey struct {
	statKey

	ordered bool
}

// statAnswer is an under-store's answer about one path.
type statAnswer struct {
	info      ufs.Info
	expires   time.Time     // the zero time never comes
	named     time.Duration // of a file in a tree; see File.Complete
	origin    origin        // of one from the cache that found something
	err       error
	inferred  bool // that it is missing, from a listing
	ofPart    bool // it comes from a listing that may lack children, and is given for the first time
	ofListing bool // it comes from the whole listing of its directory
}

// New makes a namespace of what state has bound, and starts nothing. The caller
// closes st after it.
func New(cfg Config, now func() time.Time, state func() *fsm.State, st *Stores) *Namespace {
	n := &Namespace{
		cfg: cfg, now: now, stores: st, baseline: &baseline{bound: int64(cfg.SyncMemoryBytes), trees: treeSet{}},
		cache: newMetaCache(int64(cfg.MetadataCacheBytes), now), omissions: newOmissions(now),
		lookupSlots: semaphore.NewWeighted(maxStats), siblings: newSiblings(), walks: newTreeWalks(), areas: newAreas(cfg),
		renewals: newRenewals(cfg, now), lists: make(map[listKey]*listing), changed: func([]string) {},
	}
	n.state = func() *fsm.State { return n.cache.invalidated.catchUp(state()) }
	n.providerOf = func(m fsm.Mount) provider {
		if x := n.possibleIndex(m); x != nil {
			return indexedProvider{n.storedProviderOf(m), n, x}
		}
		return n.storedProviderOf(m)
	}
	n.stats.detached, n.indexReads.detached, n.indexes = &n.detached, &n.detached, make(map[uint64]*mountIndex)
	return n
}

// storedProviderOf is providerOf without an attribute index.
func (n *Namespace) storedProviderOf(m fsm.Mount) provider {
	if m.Back != nil {
		return overlayProvider{ufsProvider{n}}
	}
	return ufsProvider{n}
}

// Close ends what the namespace has under way, and waits for it.
func (n *Namespace) Close() { n.detached.close() }

// MountsChanged drops what belongs to mounts that are gone or have changed.
func (n *Namespace) MountsChanged(st *fsm.State) {
	n.stores.retain(st)
	n.omissions.retain(st)
	n.retainIndexes(st)
	n.baseline.forget("/")
	now := make(map[mountVersion]bool, len(st.Mounts))
	for _, m := range st.Mounts {
		now[versionOf(m)] = true
	}
	n.cache.retain(func(v mountVersion) bool { return now[v] })
}

// Forget drops all that is known of under-stores.
func (n *Namespace) Forget() {
	n.cache.purge()
	n.baseline.forget("/")
	n.renewals.forget()
	n.walks.forget()
	n.areas.forget()
	n.listMu.Lock()
	defer n.listMu.Unlock()
	clear(n.lists) // which nobody joins any more
}

// Omit remembers that a name of m cannot be shown, and returns it with its path in
// the namespace.
func (n *Namespace) Omit(m fsm.Mount, o ufs.LeftOut) ufs.LeftOut {
	n.omissions.add(m, o)
	return inNamespace(m, o)
}

// LeftOut returns the latest names that lists of each mount left out.
func (n *Namespace) LeftOut() []LeftOut { return n.omissions.latest() }

// EachLeftOut tells how much lists left out since this master started, by the path
// of the mount and the kind.
func (n *Namespace) EachLeftOut(tell func(mount string, kind errs.Kind, count int64)) {
	n.omissions.each(tell)
}

// Figures are what a namespace counts.
type Figures struct {
	Entries      int   // stats and listings in the cache
	Bytes        int64 // that they take
	Hits, Misses int64 // questions that the cache answered, and others
	// RefreshLists are the requests for listings that renewed what was in use, and
	// RefreshRefused the directories for which there were none left.
	RefreshLists, RefreshRefused int64
}

// Figures returns what was counted since the start, and what is cached now.
func (n *Namespace) Figures() Figures {
	f := Figures{Hits: n.hits.Load(), Misses: n.misses.Load()}
	f.Entries, f.Bytes = n.cache.size()
	f.RefreshLists, f.RefreshRefused = n.renewals.counts()
	return f
}

// File is one file or directory of the namespace.
type File struct {
	Path  string    // in the namespace
	Mount fsm.Mount // its zero value for a directory that is of no under-store
	Info  ufs.Info
	// Valid says for how long the answer may be used.
	Valid time.Duration
	// Complete says for how long the Children that it came with may be taken for complete; 0 stands
	// for Valid. Of a single file in the tree of write-back, it says for how long its object need not be checked.
	Complete time.Duration
	// Incomplete says that it came with only some of the children; see Prefetch.
	Incomplete bool
}

// Key is what lists are ordered by: the path, with a slash behind that of a directory.
func (f *File) Key() string {
	if f.Info.Type == ufs.Dir {
		return below(f.Path)
	}
	return f.Path
}

// freshness returns the moment at which an answer that was asked for now ends
// to be fresh, which for freshness "never" does not come, and whether it may
// be kept at all.
func (n *Namespace) freshness(m fsm.Mount) (expires time.Time, keep bool) {
	switch m.Freshness {
	case fsm.FreshNever:
		return time.Time{}, true
	case fsm.FreshAlways:
		return n.now(), false
	case fsm.FreshTTL:
	}
	return n.now().Add(time.Duration(m.TTLMillis) * time.Millisecond), true
}

// absence returns the moment at which the answer that something is not there,
// asked for now, ends to be fresh; expires is when others do.
func (n *Namespace) absence(expires time.Time) time.Time {
	bound := n.now().Add(n.cfg.MissingTTL.Std())
	if expires.IsZero() || bound.Before(expires) {
		return bound
	}
	return expires
}

// valid returns for how long an answer may be used from now on.
func (n *Namespace) valid(expires time.Time) time.Duration {
	if expires.IsZero() {
		return n.cfg.NeverTTL.Std()
	}
	return max(expires.Sub(n.now()), 0)
}

// virtual describes a directory that the mount table alone makes.
func (n *Namespace) virtual(ctx context.Context, st *fsm.State, p string) File {
	f := File{Path: p, Info: ufs.Info{Type: ufs.Dir}, Valid: n.cfg.FreshnessTTL.Std()}
	if m, rel, ok := resolve(st, p); ok {
		f.Mount, f.Info.Path = m, rel
		// The root of a native under-store is always the same inode. Were it never valid,
		// neither would the listing be that it is part of.
		if expires, _ := n.freshness(m); m.Native == nil {
			f.Valid = min(f.Valid, n.valid(expires))
		}
	}
	return n.withAttr(ctx, st.Index, f)
}

// MissingError is an under-store's answer that nothing is at a path. It is
// errs.NotFound.
type MissingError struct {
	path  string
	Valid time.Duration // for how long the answer may be used
	// Inferred says that a listing lacks the name, which has not been looked up itself.
	Inferred bool
}

// Error implements error.
func (e *MissingError) Error() string { return e.Unwrap().Error() }

// Unwrap returns errs.NotFound for the path.
func (e *MissingError) Unwrap() error { return errs.E(errs.NotFound, "stat", e.path, nil) }

// UFSError is an error of what a namespace asked for its caller: the under-store does
// not serve it. The master itself is well, whatever the kind says.
type UFSError struct{ Err error }

// Error is that of Err.
func (e *UFSError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *UFSError) Unwrap() error { return e.Err }

// Passing reports whether an error is transient.
func Passing(err error) bool {
	switch errs.KindOf(err) {
	case errs.Unavailable, errs.Throttled, errs.Timeout, errs.Canceled, errs.Busy:
		return true
	default:
		return false
	}
}

// Stat describes the path. fresh bypasses the cache.
func (n *Namespace) Stat(ctx context.Context, p string, fresh bool) (File, error) {
	return n.statBy(ctx, n.providerOf, p, fresh)
}

// StatStored is Stat without the attribute index: a link of that is the object that stands for it.
func (n *Namespace) StatStored(ctx context.Context, p string) (File, error) {
	return n.statBy(ctx, n.storedProviderOf, p, false)
}

func (n *Namespace) statBy(ctx context.Context, providerOf func(fsm.Mount) provider, p string, fresh bool) (File, error) {
	if err := CheckPath(p); err != nil {
		return File{}, err
	}
	st := n.state()
	if p == "/" || holdsMounts(st, p) {
		return n.virtual(ctx, st, p), nil
	}
	m, rel, ok := resolve(st, p)
	if !ok {
		return File{}, errs.E(errs.NotFound, "stat", p, errors.New("no under-store is bound here"))
	}
	answer, err := providerOf(m).stat(ctx, st.Index, Place{m, rel}, fresh)
	if err != nil {
		return File{}, errs.Wrap(err, "stat", p)
	}
	if answer.err != nil {
		if errors.Is(answer.err, errs.NotFound) {
			return File{}, &MissingError{path: p, Valid: n.valid(answer.expires), Inferred: answer.inferred}
		}
		return File{}, errs.Wrap(&UFSError{Err: answer.err}, "stat", p)
	}
	return File{Path: p, Mount: m, Info: answer.info, Valid: n.valid(answer.expires), Complete: answer.named}, nil
}

// confirmTimeout bounds the lookup of StatConfirmed, which has an answer without it.
const confirmTimeout = 3 * time.Second

// StatConfirmed is Stat, but looks a name up before it reports it as missing for the first time.
// Programs learn of new objects in other ways than by listings, such as from the log of a table.
func (n *Namespace) StatConfirmed(ctx context.Context, p string) (File, error) {
	f, err := n.Stat(ctx, p, false)
	if gone, ok := errors.AsType[*MissingError](err); ok && gone.Inferred {
		ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
		defer cancel()
		if found, failure := n.Current(ctx, p); failure == nil && n.possibleIndex(found.Mount) != nil {
			return n.Stat(ctx, p, false)
		} else if failure == nil {
			return found, nil
		}
	}
	return f, err
}

// known answers from the cache. A listing of a directory says that it is there, but not
// when it was changed, and a change in it may have advanced its time: that is asked for
// where there is such a time.
func (n *Namespace) known(m fsm.Mount, rel string) (answer statAnswer, ok bool) {
	answer, ok = n.cache.stat(versionOf(m), rel)
	incomplete := answer.info.Type == ufs.Dir && IsFileSystem(m) &&
		(answer.info.MTime.IsZero() || n.cache.invalidated.retimed(answer.origin, rel))
	return answer, ok && !incomplete
}

// ask asks the under-store about one path. Calls that overlap share the
// answer, unless it must be newer than each of them.
func (n *Namespace) ask(ctx context.Context, index uint64, m fsm.Mount, rel string, fresh bool) (statAnswer, error) {
	// The time for the answer begins when the under-store can be asked.
	if err := n.stores.ready(ctx, m); err != nil {
		return statAnswer{}, err
	}
	if fresh || m.Freshness == fsm.FreshAlways {
		ctx, cancel := context.WithTimeout(ctx, n.cfg.UFSTimeout.Std())
		defer cancel()
		answer := n.lookup(ctx, index, m, rel)
		n.distrustListing(m, rel)
		n.countLookup(m, answer)
		return answer, nil
	}
	return n.stats.do(ctx, n.lookupKey(index, m, rel), n.cfg.UFSTimeout.Std(), func(ctx context.Context) statAnswer {
		answer, ok := n.fromRange(ctx, m, rel)
		if !ok {
			answer, ok = n.fromSiblings(ctx, index, m, rel)
		}
		if !ok {
			answer = n.lookup(ctx, index, m, rel)
			n.countLookup(m, answer)
		}
		return answer
	})
}

func (n *Namespace) lookupKey(index uint64, m fsm.Mount, rel string) lookupKey {
	p, d := Absolute(string(m.Path), rel), &n.cache.invalidated
	wrote := max(d.written.LastWithin(p), d.expired.LastWithin(p))
	return lookupKey{keyOf(m, rel), min(d.record.LastWithin(p), index), wrote}
}

// distrustListing has the listing that is under way of a path's directory not kept: it
// could bring back what a lookup of the path has found gone.
func (n *Namespace) distrustListing(m fsm.Mount, rel string) {
	dir, _ := splitPath(rel)
	n.listMu.Lock()
	defer n.listMu.Unlock()
	for _, ordered := range []bool{false, true} {
		if l := n.lists[listKey{keyOf(m, dir), ordered}]; l != nil {
			l.distrust()
		}
	}
}

// lookup asks the under-store and keeps its answer. index is the applied
// index at the start.
func (n *Namespace) lookup(ctx context.Context, index uint64, m fsm.Mount, rel string) statAnswer {
	if err := n.lookupSlots.Acquire(ctx, 1); err != nil {
		return statAnswer{err: errs.E(errs.Timeout, "", "", fmt.Errorf("too many lookups in under-stores are under way: %w", err))}
	}
	defer n.lookupSlots.Release(1)
	expires, keep := n.freshness(m)
	absence, from := n.absence(expires), n.origin(m, index)
	store, release, err := n.stores.Use(ctx, m)
	if err != nil {
		return statAnswer{err: err}
	}
	defer release()
	info, err := store.Stat(ctx, rel)
	found := err == nil
	if !found {
		expires = absence
	}
	if keep && (found || errors.Is(err, errs.NotFound)) && n.unchanged(m, index) {
		n.cache.putStat(versionOf(m), from, rel, info, found, expires)
		n.cache.correct(versionOf(m), rel, info, found)
	}
	return statAnswer{info: info, expires: expires, err: err}
}

// unchanged reports whether what was learned of m since the applied index
// holds still.
func (n *Namespace) unchanged(m fsm.Mount, index uint64) bool {
	now, ok := n.state().MountByID(m.ID)
	return ok && now.Changed <= index
}

// Ticket issues the right to read a file. Its bounds are checked where it is
// encoded.
func (n *Namespace) Ticket(f *File) *block.Ticket {
	t := &block.Ticket{
		MountID: f.Mount.ID, Path: f.Info.Path, Tag: f.Info.Tag, Length: f.Info.Size,
		BlockSize: f.Mount.BlockSize, Unsettled: f.Info.Unsettled,
		Expiry: n.now().Add(n.cfg.TicketTTL.Std()).UTC().Truncate(time.Millisecond),
	}
	t.FileID = t.Derive()
	if f.Mount.Native != nil || f.Mount.Back != nil && ufs.IsTreeTag(t.Tag) { // an open file outlasts its path, by which a ticket would be renewed
		t.Signature, t.Expiry = f.Mount.Tree().Sign(t.Path, t.Tag, t.Length), time.Time{}
	}
	return t
}
