package scheduler

import (
	"context"
	"errors"
	"iter"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/loadjob"
	"millrace/ufs"
)

// listTries is how often a listing is taken up again without progress.
const listTries = 5

// errOpen is why a file is not loaded that may be longer in a moment.
var errOpen = errs.E(errs.Busy, "", "", errors.New("somebody has it open for writing")).WithHint("load it when it is closed")

// jobSource lists the namespace for the planner of one job.
type jobSource struct {
	ns    *namespace.Namespace
	clock await.Clock

	// gaveUp says that a listing was taken up in vain: until one succeeds, others
	// are not waited for.
	gaveUp bool
	// prepared is what was found at the next paths, which is used until stale.
	prepared map[string]*pathLookup
	stale    time.Time
}

func (s *Scheduler) newSource() *jobSource { return &jobSource{ns: s.Namespace, clock: s.Clock} }

// pathLookup is what the under-store said of a path.
type pathLookup struct {
	file namespace.File
	err  error
}

const (
	// lookupsAtOnce is how many paths of one job the under-store is asked about at a time.
	lookupsAtOnce = 64
	// preparedFor is for how long such an answer is used.
	preparedFor = time.Minute
)

// Prepare implements loadjob.Preparer.
func (s *jobSource) Prepare(ctx context.Context, paths []string) {
	s.prepared = make(map[string]*pathLookup, len(paths))
	var g errgroup.Group
	g.SetLimit(lookupsAtOnce)
	for _, p := range paths {
		l := &pathLookup{}
		s.prepared[p] = l
		g.Go(func() error {
			l.file, l.err = s.ns.Stat(ctx, p, true)
			return nil
		})
	}
	_ = g.Wait() // errors are those of their paths
	s.stale = s.clock.Now().Add(preparedFor)
}

// files yields the files at and below p, as the under-store has them now.
func (s *jobSource) files(ctx context.Context, p string, part namespace.Part, leftOut func(ufs.LeftOut)) iter.Seq2[namespace.File, error] {
	return func(yield func(namespace.File, error) bool) {
		l := s.prepared[p]
		delete(s.prepared, p)
		// A transient failure has had time to end, and is retried without a pause for each path.
		if l == nil || s.clock.Now().After(s.stale) || namespace.Passing(l.err) && !s.gaveUp {
			l = &pathLookup{}
			l.file, l.err = s.ns.Stat(ctx, p, true)
		}
		switch {
		case l.err == nil && l.file.Info.Type != ufs.File:
			s.ns.Files(ctx, p, part, leftOut)(yield)
		case l.err != nil || p > part.After:
			yield(l.file, l.err)
		}
	}
}

var (
	_ loadjob.Source   = (*jobSource)(nil)
	_ loadjob.Preparer = (*jobSource)(nil)
	_ loadjob.Looker   = (*jobSource)(nil)
)

// List implements loadjob.Source. A listing that breaks off, or leaves out what
// may be there a little later, is taken up behind its last file.
func (s *jobSource) List(ctx context.Context, p, prefix, after string) iter.Seq2[loadjob.FileEntry, error] {
	return func(yield func(loadjob.FileEntry, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		l := jobListing{yield: yield, cancel: cancel}
		for try := 1; ; try++ {
			l.begin(s.gaveUp || try >= listTries)
			var failed error
			for f, err := range s.files(ctx, p, namespace.Part{Prefix: prefix, After: after}, l.leftOut) {
				if err == nil {
					err = l.broken
				}
				if err != nil {
					failed = err
					break
				}
				if f.Info.Open { // it may have been closed since it was listed
					if now, err := s.ns.Stat(ctx, f.Path, true); err == nil {
						f = now
					}
				}
				if !l.file(s.entry(&f)) {
					return
				}
				after, try, s.gaveUp = f.Path, 1, false
			}
			if failed == nil {
				failed = l.broken
			}
			if failed == nil || l.over {
				return
			}
			if ctx.Err() != nil || !namespace.Passing(failed) || l.last || await.Sleep(ctx, s.clock, backoff(try)) != nil {
				s.gaveUp = s.gaveUp || namespace.Passing(failed)
				yield(loadjob.FileEntry{}, failed)
				return
			}
		}
	}
}

// jobListing passes on what a listing shows, and between its files what it
// cannot show.
type jobListing struct {
	yield  func(loadjob.FileEntry, error) bool
	cancel context.CancelFunc
	over   bool  // the planner wants no more
	last   bool  // it is not taken up again: what cannot be listed now has failed
	broken error // why it is to be taken up again: of something that was left out
	told   int   // names that were left out since the last file
	again  int   // of them, those that the planner knows from before the listing broke off
}

// begin makes ready for a listing that begins behind the last file.
func (l *jobListing) begin(last bool) {
	l.last, l.broken = last, nil
	l.told, l.again = 0, max(l.told, l.again)
}

func (l *jobListing) file(e loadjob.FileEntry) bool {
	l.last, l.told, l.again = false, 0, 0
	l.over = l.over || !l.yield(e, nil)
	return !l.over
}

func (l *jobListing) leftOut(o ufs.LeftOut) {
	if l.over || l.broken != nil {
		return
	}
	if l.told++; l.told <= l.again {
		return
	}
	if namespace.Passing(o.Err) && !l.last {
		l.told--
		l.broken = o.Err
		return
	}
	if !l.yield(loadjob.FileEntry{Path: o.Path, Err: o.Err}, nil) {
		l.over = true
		l.cancel()
	}
}

// Look implements loadjob.Looker.
func (s *jobSource) Look(ctx context.Context, p string) (loadjob.FileEntry, error) {
	f, err := s.ns.Stat(ctx, p, true)
	if err != nil {
		return loadjob.FileEntry{}, err
	}
	e := s.entry(&f)
	return e, e.Err
}

func (s *jobSource) entry(f *namespace.File) loadjob.FileEntry {
	e := loadjob.FileEntry{Path: f.Path, Ticket: s.ns.Ticket(f), Modified: f.Info.MTime}
	if f.Info.Open {
		e.Err = errOpen
	} else if err := e.Ticket.Validate(); err != nil {
		e.Err = errs.E(errs.Invalid, "issue ticket", f.Path, err)
	}
	return e
}
