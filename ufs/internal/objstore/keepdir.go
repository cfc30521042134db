package objstore

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/internal/errs"
	"millrace/ufs"
)

// A directory without a marker would vanish with its last entry, so it gets one before
// that is removed. One listing answers for many removals whether that is necessary.

const (
	// maxKeptDirs bounds the directories whose listing is cached, each of at most one page.
	maxKeptDirs = 128
	// KeptDirTTL is how long such a listing is used. If another program removes the other
	// entries meanwhile, the directory vanishes, as it does when that removes the last one.
	KeptDirTTL = 5 * time.Second
	// keptDirGrowth is the size of the first page, and the factor for each further one.
	keptDirGrowth = 8
)

// keptDirs knows what keeps directories in existence. The zero value is ready.
type keptDirs struct {
	mu      sync.Mutex
	dirs    *simplelru.LRU[string, *keptDir]
	leaving map[string]int // paths, by the number of removals under way
}

// keptDir is the cached listing of one directory. Its fields are guarded by keptDirs.mu.
type keptDir struct {
	turn    chan struct{} // held by the one removal that lists or marks the directory
	expires time.Time
	marked  bool
	stay    map[string]bool // listed paths whose removal has not begun
	left    map[string]bool // during a listing: paths that it may show although they are leaving
	keys    int32           // of the last page that was asked for
}

// entryPath returns the path of the entry that a key or common prefix stands for.
func (s *Store) entryPath(key string) string {
	return strings.TrimSuffix(strings.TrimSuffix(key[len(s.cfg.Prefix):], "/"), FolderMark)
}

// leave enters that paths are being removed, until done is called.
func (k *keptDirs) leave(paths []string) (done func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.dirs == nil {
		k.dirs, _ = simplelru.NewLRU[string, *keptDir](maxKeptDirs, nil) // fails for a size below one only
		k.leaving = make(map[string]int)
	}
	for i, path := range paths {
		path = strings.TrimSuffix(path, FolderMark)
		paths[i] = path
		k.leaving[path]++
		dir, _ := ufs.Split(path)
		if d, ok := k.dirs.Peek(dir); ok {
			delete(d.stay, path)
			if d.left != nil {
				d.left[path] = true
			}
		}
	}
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		for _, path := range paths {
			if k.leaving[path]--; k.leaving[path] == 0 {
				delete(k.leaving, path)
			}
		}
	}
}

// forget drops what is cached of a directory. It follows leave.
func (k *keptDirs) forget(dir string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.dirs != nil {
		k.dirs.Remove(dir)
	}
}

// of returns the state of a directory. It follows leave.
func (k *keptDirs) of(dir string) *keptDir {
	k.mu.Lock()
	defer k.mu.Unlock()
	d, ok := k.dirs.Get(dir)
	if !ok {
		d = &keptDir{turn: make(chan struct{}, 1)}
		k.dirs.Add(dir, d)
	}
	return d
}

// removing runs remove, which removes these entries of dir, and makes sure beforehand that
// dir stays. With prune it need not, and so the directories above may go too.
func (s *Store) removing(ctx context.Context, dir string, paths []string, prune bool, remove func() error) error {
	leaving := slices.Clone(paths)
	for above := dir; prune && above != ""; above, _ = ufs.Split(above) {
		leaving = append(leaving, above)
	}
	defer s.kept.leave(leaving)()
	if !prune && dir != "" {
		if err := s.keepDir(ctx, dir); err != nil {
			return err
		}
	}
	return remove()
}

// keepDir marks a directory unless it has an entry that is not leaving.
func (s *Store) keepDir(ctx context.Context, dir string) error {
	k, d := &s.kept, s.kept.of(dir)
	select {
	case d.turn <- struct{}{}:
		defer func() { <-d.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	now := s.cfg.Now()
	k.mu.Lock()
	if now.Before(d.expires) && (d.marked || len(d.stay) > 0) {
		k.mu.Unlock()
		return nil
	}
	d.left = make(map[string]bool, len(k.leaving))
	for path := range k.leaving {
		d.left[path] = true
	}
	d.keys = max(d.keys, int32(min(len(k.leaving), int(s.cfg.PageSize)))/keptDirGrowth)
	d.marked, d.stay, d.expires = false, make(map[string]bool), now.Add(KeptDirTTL)
	k.mu.Unlock()

	needsMark, err := s.listKept(ctx, dir, d)
	if needsMark {
		err = s.ensureMark(ctx, dir)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	d.left, d.marked = nil, d.marked || needsMark && err == nil
	if needsMark && (errors.Is(err, errs.NoSpace) || errors.Is(err, errs.Permission)) {
		return nil // neither a full bucket nor the lack of the right to PUT keeps a file from being removed
	}
	return err
}

// listKept lists a directory into d, up to the first page with something that stays. A
// directory that is gone already needs no marker: it is not brought back.
func (s *Store) listKept(ctx context.Context, dir string, d *keptDir) (needsMark bool, err error) {
	in := Query{Prefix: s.cfg.DirKey(dir), Delimited: true}
	for exists := false; ; {
		s.kept.mu.Lock()
		d.keys = min(max(d.keys, 1)*keptDirGrowth, s.cfg.PageSize)
		in.Most = d.keys
		s.kept.mu.Unlock()
		p, err := s.bucket.List(ctx, in)
		if err != nil {
			return false, s.cfg.Fail("list", dir, err)
		}
		exists = exists || len(p.Objects)+len(p.Prefixes) > 0
		if s.enterKept(d, in.Prefix, p) {
			return false, nil
		}
		if !p.continues(&in) {
			return exists, nil
		}
	}
}

// enterKept enters a page of the keys below prefix, and reports whether the directory stays.
func (s *Store) enterKept(d *keptDir, prefix string, p *Page) bool {
	s.kept.mu.Lock()
	defer s.kept.mu.Unlock()
	enter := func(key *string) bool {
		if *key == prefix {
			d.marked = true
		} else if path := s.entryPath(*key); !d.left[path] && !ufs.IsTemp(path) {
			d.stay[path] = true
		}
		return true
	}
	p.Keys(enter)
	p.Dirs(enter)
	return d.marked || len(d.stay) > 0
}
