package ufs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"
	"unicode/utf8"

	"millrace/block"
	"millrace/internal/errs"
)

const (
	// probeInterval is how often a failing under-store is probed.
	probeInterval = 5 * time.Second
	// probeTimeout bounds one probe.
	probeTimeout = 10 * time.Second
	// probeFiles bounds the files that one probe tries: one that this process may not read says
	// little about the others.
	probeFiles = 3
	// stopTimeout bounds the wait for probes at shutdown: a call to a hung file system never
	// returns.
	stopTimeout = time.Second
)

// MountOpener returns the store of an under-store mount, for use until release.
type MountOpener func(ctx context.Context, mount uint64) (store Store, release func(), err error)

// Watch tracks the health of under-stores, as this process sees it. It counts the errors of the
// stores that it wraps, and probes an under-store after an error: one unreadable file does not
// make it unhealthy. An unhealthy under-store is probed until it recovers. The log has one line
// when it becomes unhealthy, and one when it recovers.
//
// It is safe for concurrent use.
type Watch struct {
	open  MountOpener
	reads bool
	log   *slog.Logger

	mu     sync.Mutex
	mounts map[uint64]*watchedMount
	ended  bool // no more probes
}

type watchedMount struct {
	Health

	suspect bool      // there was an error since the last probe
	failed  time.Time // when that was, the first one
	probed  time.Time
	served  time.Time // when a file was read or described last
	probe   *probe    // under way; nil: none
}

// probe is one health check of an under-store. Only one runs at a time, since a hung file
// system blocks it regardless of its context.
type probe struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when seen and err are set
	seen   *Object
	err    error
}

// Health is the state of a mount's under-store, as this process sees it.
type Health struct {
	Mount  uint64              // its ID
	Path   string              // in the namespace, quoted if it is no UTF-8
	Errors map[errs.Kind]int64 // counted after the store's own retries
	// Trouble is why the under-store is unhealthy; nil if it is healthy, as far as is known.
	Trouble error
	Since   time.Time // when it became unhealthy
}

// NewWatch makes a Watch. reads says that this process reads files, so that a probe reads one
// too; otherwise a probe only stats it.
func NewWatch(open MountOpener, reads bool, log *slog.Logger) *Watch {
	return &Watch{open: open, reads: reads, log: log, mounts: make(map[uint64]*watchedMount)}
}

// Run probes failing under-stores until ctx ends. It must be called once.
func (w *Watch) Run(ctx context.Context) {
	defer w.end()
	var probes sync.WaitGroup
	defer probes.Wait()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		for _, id := range w.due() {
			probes.Go(func() { _, _ = w.Look(ctx, id) }) // it records its result
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// end cancels all probes, and waits for those that do not hang.
func (w *Watch) end() {
	w.mu.Lock()
	w.ended = true
	var left []*probe
	for _, m := range w.mounts {
		if m.probe != nil {
			m.probe.cancel()
			left = append(left, m.probe)
		}
	}
	w.mu.Unlock()
	timeout := time.NewTimer(stopTimeout)
	defer timeout.Stop()
	for _, p := range left {
		select {
		case <-p.done:
		case <-timeout.C:
			return
		}
	}
}

// due returns the mounts that are to be probed now.
func (w *Watch) due() (ids []uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	for id, m := range w.mounts {
		if (m.suspect || m.Trouble != nil) && m.probe == nil && now.Sub(m.probed) >= probeInterval {
			m.suspect = false
			ids = append(ids, id)
		}
	}
	return ids
}

// Look probes an under-store now, and returns why it is unhealthy. It also returns a file that
// this process can access, if there is any.
func (w *Watch) Look(ctx context.Context, id uint64) (seen *Object, err error) {
	w.mu.Lock()
	m := w.mounts[id]
	if m == nil || w.ended {
		w.mu.Unlock()
		return nil, errs.E(errs.NotFound, "", "", errors.New("the under-store is not bound any more"))
	}
	p := m.probe
	if p == nil {
		p = &probe{done: make(chan struct{})}
		var own context.Context // others may wait for it longer than the first caller
		own, p.cancel = context.WithCancel(context.WithoutCancel(ctx))
		m.probe = p
		go func() {
			defer p.cancel()
			defer close(p.done)
			p.seen, p.err = w.runProbe(own, id)
			w.mu.Lock()
			defer w.mu.Unlock()
			m.probe = nil
		}()
	}
	w.mu.Unlock()
	select {
	case <-p.done:
		return p.seen, p.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (w *Watch) runProbe(ctx context.Context, id uint64) (seen *Object, err error) {
	var refused error
	err = w.use(ctx, id, func(ctx context.Context, store Store) (err error) {
		hangs := time.AfterFunc(2*probeTimeout, func() {
			w.record(id, errs.E(errs.Timeout, "", "", fmt.Errorf("it hangs: no answer for %v", 2*probeTimeout)))
		})
		defer hangs.Stop()
		seen, refused, err = w.ask(ctx, store)
		return err
	})
	if err == nil && refused != nil {
		others, known := w.servesOthers(id)
		if !known {
			return nil, refused
		}
		if !others || errs.KindOf(refused) != errs.Permission {
			err = refused
		}
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	w.record(id, err)
	return seen, err
}

// Has returns nil if a file that another process sees is the same for this one.
func (w *Watch) Has(ctx context.Context, id uint64, seen Object) error {
	return w.use(ctx, id, func(ctx context.Context, store Store) error { return w.try(ctx, store, seen) })
}

// use calls do with the store of a mount, bounded by probeTimeout. Its errors are not counted.
func (w *Watch) use(ctx context.Context, id uint64, do func(context.Context, Store) error) error {
	store, release, err := w.open(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	if err := Ready(ctx, store); err != nil {
		return err
	}
	bound, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if watched, ok := store.(*watchedStore); ok {
		store = watched.next
	}
	err = do(bound, store)
	if err != nil && bound.Err() != nil && ctx.Err() == nil {
		return errs.E(errs.Timeout, "", "", fmt.Errorf("no answer within %v: %w", probeTimeout, err))
	}
	return err
}

// ask lists the root, and tries files until one can be accessed. refused is why none could.
func (w *Watch) ask(ctx context.Context, store Store) (seen *Object, refused, err error) {
	for _, err := range store.List(ctx, "", ListOptions{Want: 1}) {
		if err != nil {
			return nil, nil, err
		}
		break
	}
	tried := 0
	for info, err := range store.List(ctx, "", ListOptions{Recursive: true, LeftOut: func(LeftOut) {}}) {
		if err != nil || tried == probeFiles {
			break // the root can be listed, and no more is asked of it
		}
		if info.Size == 0 || info.Unsettled {
			continue
		}
		tried++
		seen := Object{Path: info.Path, Tag: info.Tag, Length: info.Size}
		err = w.try(ctx, store, seen)
		if err == nil {
			return &seen, nil, nil
		}
		if !isAboutName(errs.KindOf(err)) {
			refused = err
		}
	}
	return nil, refused, nil
}

// try reads or stats a file, whichever this process does.
func (w *Watch) try(ctx context.Context, store Store, o Object) error {
	if !w.reads {
		_, err := store.Stat(ctx, o.Path)
		return err
	}
	r, err := store.Read(ctx, o, block.Extent{Length: 1})
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, r)
	return errors.Join(err, r.Close())
}

// isAboutName reports whether an error concerns one name and not the under-store: the file is
// missing, changed or archived.
func isAboutName(kind errs.Kind) bool {
	return kind == errs.NotFound || kind == errs.Stale || kind == errs.NotDir || kind == errs.IsDir || errors.Is(kind, errs.Unsupported)
}

// record stores the result of a probe.
func (w *Watch) record(id uint64, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := w.mounts[id]
	if m == nil { // it was removed meanwhile
		return
	}
	m.probed = time.Now()
	switch {
	case err != nil && m.Trouble == nil:
		m.Since = m.probed
		w.log.Warn("an under-store does not serve this process", "path", m.Path, "error", err)
	case err == nil && m.Trouble != nil:
		w.log.Info("an under-store serves this process again", "path", m.Path,
			"after", m.probed.Sub(m.Since).Round(time.Second), "was", m.Trouble)
	}
	m.Trouble = err
}

// Health returns the health of each under-store mount, ordered by ID.
func (w *Watch) Health() []Health {
	w.mu.Lock()
	defer w.mu.Unlock()
	list := make([]Health, 0, len(w.mounts))
	for _, id := range slices.Sorted(maps.Keys(w.mounts)) {
		h := w.mounts[id].Health
		h.Errors = maps.Clone(h.Errors)
		list = append(list, h)
	}
	return list
}

// SetMounts tells which under-store mounts there are: the paths of the namespace to
// which they are bound, by their IDs. A nil *Watch does nothing.
func (w *Watch) SetMounts(paths map[uint64]string) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.mounts, func(id uint64, _ *watchedMount) bool { _, stays := paths[id]; return !stays })
	for id, path := range paths {
		if !utf8.ValidString(path) { // labels and logs are to hold it
			path = strconv.Quote(path)
		}
		if w.mounts[id] == nil {
			w.mounts[id] = &watchedMount{Mount: id, Errors: make(map[errs.Kind]int64)}
		}
		w.mounts[id].Path = path // an under-store keeps its ID when it is bound elsewhere
	}
}

// markServed records that a file was read or described.
func (w *Watch) markServed(id uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if m := w.mounts[id]; m != nil {
		m.served = time.Now()
	}
}

// servesOthers reports whether files were read or described since errors began. If so, only the
// files that a probe tries are private. Just after the first error that is not known yet, and
// the next probe decides.
func (w *Watch) servesOthers(id uint64) (others, known bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := w.mounts[id]
	switch {
	case m == nil:
		return false, true
	case m.served.After(m.failed):
		return true, true
	case m.Trouble == nil && time.Since(m.failed) < probeInterval:
		m.suspect, m.probed = true, time.Now()
		return false, false
	default:
		return false, true
	}
}

// Failed counts an error of a mount's under-store, or of opening it, and schedules a probe. A
// nil *Watch does nothing.
func (w *Watch) Failed(id uint64, err error) {
	kind := errs.KindOf(err)
	if w == nil || kind == errs.Canceled {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if m := w.mounts[id]; m != nil {
		m.Errors[kind]++
		if !m.suspect {
			m.suspect, m.failed = true, time.Now()
		}
	}
}
