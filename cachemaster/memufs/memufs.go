// Package memufs is an under-store in memory for the tests of masters. It counts
// what it is asked, and can be made to fail, to wait, and to leave names out.
package memufs

import (
	"context"
	"errors"
	"io"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Store is an under-store in memory that counts what it is asked and can
// be made to fail.
type Store struct {
	mu       sync.Mutex
	files    map[string]string // path -> content
	order    []string          // the paths, sorted; nil after a change
	stats    int
	lists    int
	opens    int
	closes   int
	heads    int           // stats since they were last told
	pages    int           // of listings since then: requests to a server that gives 1,000 entries at a time
	fail     error         // of every request
	failList error         // of every listing
	hold     chan struct{} // requests wait for it, if set
	listFail map[int]error // error in place of item n of a recursive listing, once
	leftOut  []ufs.LeftOut // what listings cannot show, in byte order
	writing  string        // a file that is open for writing
}

// New returns an under-store with files, by their paths.
func New(files map[string]string) *Store {
	if files == nil {
		files = map[string]string{}
	}
	return &Store{files: files, listFail: map[int]error{}}
}

// Asked returns how many stats and listings there were.
func (s *Store) Asked() (stats, lists int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stats, s.lists
}

// Requests returns what a server would have been asked since the last call.
func (s *Store) Requests() (heads, pages int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	heads, pages = s.heads, s.pages
	s.heads, s.pages = 0, 0
	return heads, pages
}

// Set puts a file there.
func (s *Store) Set(p, content string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[p] = content
	s.order = nil
}

// Remove takes a file away.
func (s *Store) Remove(p string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.files, p)
	s.order = nil
}

// LeaveOut says what listings cannot show, in byte order.
func (s *Store) LeaveOut(names ...ufs.LeftOut) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leftOut = names
}

// Fail makes every request fail, until it is called with nil.
func (s *Store) Fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fail = err
}

// FailLists makes every listing fail.
func (s *Store) FailLists(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failList = err
}

// FailItem makes the next recursive listing fail in place of item n.
func (s *Store) FailItem(n int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listFail[n] = err
}

// WaitFor makes requests wait until hold is closed.
func (s *Store) WaitFor(hold chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hold = hold
}

// Open says that somebody has a file open for writing.
func (s *Store) Open(p string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writing = p
}

func (s *Store) info(p string) ufs.Info {
	open := s.writing != "" && p == s.writing
	return ufs.Info{Path: p, Type: ufs.File, Size: int64(len(s.files[p])), Tag: s.files[p], MTime: time.Unix(1000, 0), Unsettled: open, Open: open}
}

func (s *Store) wait(ctx context.Context) error {
	s.mu.Lock()
	hold, fail := s.hold, s.fail
	s.mu.Unlock()
	if hold != nil {
		select {
		case <-hold:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return fail
}

// Stat implements ufs.Store.
func (s *Store) Stat(ctx context.Context, p string) (ufs.Info, error) {
	s.mu.Lock()
	s.stats++
	s.heads++
	s.mu.Unlock()
	if err := s.wait(ctx); err != nil {
		return ufs.Info{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.files[p]; ok {
		return s.info(p), nil
	}
	if p == "" || slices.ContainsFunc(s.sorted(), func(f string) bool { return strings.HasPrefix(f, p+"/") }) {
		return ufs.Info{Path: p, Type: ufs.Dir}, nil
	}
	return ufs.Info{}, errs.E(errs.NotFound, "stat", p, nil)
}

func (s *Store) sorted() []string {
	if s.order == nil {
		s.order = slices.Sorted(maps.Keys(s.files))
	}
	return s.order
}

func (s *Store) listing(dir string, o ufs.ListOptions) ([]ufs.Info, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	prefix := ""
	if dir != "" {
		prefix = dir + "/"
	}
	var found []ufs.Info
	exists := dir == ""
	first, _ := slices.BinarySearch(s.sorted(), prefix)
	for _, p := range s.sorted()[first:] {
		rest, ok := strings.CutPrefix(p, prefix)
		if !ok {
			break
		}
		exists = true
		name, _, deep := strings.Cut(rest, "/")
		switch {
		case !strings.HasPrefix(name, o.Prefix):
		case o.Recursive && p <= o.After && o.After != "":
		case o.Recursive, !deep && o.Has(dir, p):
			found = append(found, s.info(p))
		case !deep || !o.Has(dir, prefix+name+"/"):
		case len(found) == 0 || found[len(found)-1].Path != prefix+name:
			found = append(found, ufs.Info{Path: prefix + name, Type: ufs.Dir})
		}
	}
	if _, ok := s.files[dir]; ok && !exists {
		return nil, errs.E(errs.NotDir, "list", dir, nil)
	}
	if !exists {
		return nil, errs.E(errs.NotFound, "list", dir, nil)
	}
	return found, nil
}

// List implements ufs.Store.
func (s *Store) List(ctx context.Context, dir string, o ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		s.mu.Lock()
		s.lists++
		s.pages++
		failList := s.failList
		s.mu.Unlock()
		err := errors.Join(s.wait(ctx), failList)
		var infos []ufs.Info
		if err == nil {
			infos, err = s.listing(dir, o)
		}
		if err != nil {
			yield(ufs.Info{}, err)
			return
		}
		omit := s.omitter(dir, o)
		for i, info := range infos {
			if err := omit(info.Path); err != nil {
				yield(ufs.Info{}, err)
				return
			}
			s.mu.Lock()
			if i > 0 && i%1000 == 0 {
				s.pages++
			}
			fail := s.listFail[i]
			if o.Recursive {
				delete(s.listFail, i)
			}
			s.mu.Unlock()
			if fail != nil && o.Recursive {
				yield(ufs.Info{}, fail)
				return
			}
			if !yield(info, ctx.Err()) {
				return
			}
		}
		if err := omit("\xff"); err != nil {
			yield(ufs.Info{}, err)
		}
	}
}

// omitter returns what tells of the names up to the next one that a listing
// shows, as ufs.ListOptions say; its error ends the listing.
func (s *Store) omitter(dir string, o ufs.ListOptions) func(next string) error {
	s.mu.Lock()
	list := s.leftOut
	s.mu.Unlock()
	return func(next string) error {
		for ; len(list) > 0 && list[0].Path < next; list = list[1:] {
			in, _ := path.Split(list[0].Path)
			in = strings.TrimSuffix(in, "/")
			if o.Recursive && (list[0].Path <= o.After || !strings.HasPrefix(list[0].Path, dir)) || !o.Recursive && in != dir {
				continue
			}
			switch {
			case o.LeftOut != nil:
				o.LeftOut(list[0])
			case !errors.Is(list[0].Err, errs.Unsupported):
				return list[0].Err
			}
		}
		return nil
	}
}

// Read implements ufs.Store.
func (s *Store) Read(context.Context, ufs.Object, block.Extent) (io.ReadCloser, error) {
	return nil, errs.E(errs.Unsupported, "read", "", nil)
}

// Close implements ufs.Store.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closes++
	return nil
}

// Handles returns how often the store was opened and closed.
func (s *Store) Handles() (opens, closes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.opens, s.closes
}

// Registry makes under-stores of the scheme "mem", by the rest of their URI.
func Registry(stores map[string]*Store) ufs.Registry {
	return ufs.Registry{"mem": func(_ context.Context, cfg ufs.Config) (ufs.Store, error) {
		if err := ufs.CheckOptions(cfg, "color"); err != nil {
			return nil, err
		}
		s, ok := stores[strings.TrimPrefix(cfg.URI, "mem://")]
		if !ok {
			return nil, errs.E(errs.NotFound, "open under-store", cfg.URI, errors.New("no such bucket"))
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.opens++
		return s, nil
	}}
}
