package attrindex

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/manifest"
	"millrace/internal/attr"
	"millrace/ufs"
)

// Place is where a binding of another prefix of the bucket would have its index.
type Place struct {
	// Dir is the directory of the object: in this binding, or if Outer is set, in the bucket.
	Dir string
	// Outer is the way from there down to the root of this binding, with a slash at its end.
	Outer string
}

// other is the index of another binding.
type other struct {
	*Index
	Place
}

// others are those that were found. The zero value has none.
type others struct {
	mu    sync.RWMutex
	inner map[string]*other // by their directories, with a slash
	outer []*other
}

func (s *others) all() []*other {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.AppendSeq(slices.Clone(s.outer), maps.Values(s.inner))
}

func (s *others) isEmpty() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.inner)+len(s.outer) == 0
}

// covering yields those that may have a line for a key, each with that key as it has it.
func (s *others) covering(key string) iter.Seq2[*other, string] {
	return func(yield func(*other, string) bool) {
		s.mu.RLock()
		defer s.mu.RUnlock()
		for _, o := range s.outer {
			if !yield(o, o.Outer+key) {
				return
			}
		}
		for i := 0; i < len(key) && len(s.inner) > 0; i++ {
			if key[i] != '/' {
				continue
			}
			if o := s.inner[key[:i+1]]; o != nil && !yield(o, key[i+1:]) {
				return
			}
		}
	}
}

// remove takes a name from the inner indexes, and returns the line that the binding's own gets for it. An outer
// index is never written, so its line is overridden by one that says nothing.
func (s *others) remove(removal *manifest.Line) *manifest.Line {
	own := removal
	for o, there := range s.covering(string(removal.Path)) {
		switch old := o.own(there); {
		case old == nil:
		case o.Outer == "":
			o.set(&manifest.Line{Path: fsm.Path(there), ChangedNs: removal.ChangedNs})
		default:
			kind := uint32(syscall.S_IFREG)
			if old.Kind() == syscall.S_IFDIR {
				kind = syscall.S_IFDIR
			}
			own = manifest.NewLine(string(removal.Path), kind, "", attr.Change{})
			own.ChangedNs = removal.ChangedNs
		}
	}
	return own
}

func (s *others) at(p Place) *other {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if i := slices.IndexFunc(s.outer, func(o *other) bool { return o.Place == p }); i >= 0 {
		return s.outer[i]
	} else if p.Outer != "" {
		return nil
	}
	return s.inner[p.Dir+"/"]
}

// put enters what is at a place; nil for nothing.
func (s *others) put(p Place, o *other) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outer = slices.DeleteFunc(s.outer, func(old *other) bool { return old.Place == p })
	switch {
	case o == nil && p.Outer == "":
		delete(s.inner, p.Dir+"/")
	case o == nil:
	case p.Outer != "":
		s.outer = append(s.outer, o)
	case s.inner == nil:
		s.inner = map[string]*other{p.Dir + "/": o}
	default:
		s.inner[p.Dir+"/"] = o
	}
}

// HasIndexIn reports whether another binding's index was found in a directory. It is false for nil.
func (x *Index) HasIndexIn(dir string) bool { return x != nil && x.others.at(Place{Dir: dir}) != nil }

// Search reads the index at a place, if there is one and it has changed. It returns the first paths of this binding
// whose lines are new. The zero place is the binding's own. bucket opens the whole bucket. One that cannot be
// read is found, with an error.
func (x *Index) Search(ctx context.Context, p Place, bucket Opener) (found bool, changed []string, err error) {
	if p == (Place{}) {
		changed, err = x.Refresh(ctx)
		found, _ = x.size()
		return found, changed, err
	}
	o := x.others.at(p)
	if o == nil {
		o = &other{New(x.open), p}
		if o.name, o.only = ufs.Join(p.Dir, Name), p.Outer; p.Outer != "" {
			o.open = bucket
		}
	}
	if changed, err = o.Refresh(ctx); err != nil && (!IsLasting(err) || o.whyUnread() == nil) {
		return false, nil, err
	}
	found, bytes := o.size()
	if !found {
		x.others.put(p, nil)
		return false, nil, nil
	}
	for _, known := range x.others.all() {
		if _, more := known.size(); known != o {
			bytes += more
		}
	}
	if bytes > maxBytes {
		o.mu.Lock()
		o.lines, o.unusable = table{}, errTooLarge
		o.mu.Unlock()
	}
	x.others.put(p, o) // also one without lines for this binding, so that it is not read again
	_, bytes = o.size()
	found = p.Outer == "" || bytes > 0 || o.whyUnread() != nil
	for i, path := range changed {
		if p.Outer == "" {
			changed[i] = strings.TrimSuffix(ufs.Join(p.Dir, path), "/")
		} else {
			changed[i] = path[min(len(p.Outer), len(path)):]
		}
	}
	return found, changed, err
}

// size reports whether the object exists, and how much memory the lines take.
func (x *Index) size() (exists bool, bytes int) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.stored.Type != 0 || x.denied.Load(), x.lines.bytes
}
