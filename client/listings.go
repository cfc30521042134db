package client

import (
	"context"
	"path"
	"slices"
	"sync"
	"time"

	"millrace/client/internal/predict"
)

const (
	// partNames is how many names are listed ahead of a reader at a time: one request to S3.
	partNames = 999
	// maxParts bounds the parts that are kept, at about 400 bytes for each name.
	maxParts = 32
	// partLifetime is for how long a part is used. An outdated name costs a request, never wrong bytes.
	partLifetime = 10 * time.Minute
)

// Listing is the beginning of a directory, or all of it; see Client.ReadAhead. The zero value stands
// for an unknown directory.
type Listing struct {
	Paths []string // ascending
	// Entry returns the entry at an index of Paths with its ticket, or nil. It may have expired.
	Entry    func(i int) *Entry
	Complete bool // the directory has no further names
}

func (l Listing) has(p string) bool {
	if len(l.Paths) == 0 || p < l.Paths[0] || p > l.Paths[len(l.Paths)-1] {
		return false
	}
	_, found := slices.BinarySearch(l.Paths, p)
	return found
}

func (l Listing) forPredictor(atStart bool) predict.Listing[*Entry] {
	return predict.Listing[*Entry]{Paths: l.Paths, AtStart: atStart, AtEnd: l.Complete, File: func(i int) (*Entry, int64) {
		if e := l.Entry(i); e.mayHaveDescriptor() {
			return e, e.Size
		}
		return nil, 0
	}}
}

// listings are what read-ahead knows of directories: what the callers of Client.ReadAhead have
// cached, and parts that it has listed itself.
type listings struct {
	mu      sync.RWMutex
	sources []*func(dir string) Listing
	parts   []listedPart // the newest first
}

// listedPart is a listing that begins somewhere in its directory.
type listedPart struct {
	Listing

	until time.Time
}

func (s *listings) addSource(cached func(dir string) Listing) (remove func()) {
	if cached == nil {
		cached = func(string) Listing { return Listing{} }
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sources = append(s.sources, &cached)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sources = slices.DeleteFunc(s.sources, func(f *func(string) Listing) bool { return f == &cached })
	}
}

// around returns the best listing of a file's directory, and whether read-ahead is on.
func (s *listings) around(file string) (_ predict.Listing[*Entry], on bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if len(s.sources) == 0 {
		return predict.Listing[*Entry]{}, false
	}
	var longest Listing
	for _, cached := range s.sources {
		if l := (*cached)(path.Dir(file)); len(l.Paths) > len(longest.Paths) {
			longest = l
		}
	}
	for _, part := range s.parts {
		if part.has(file) && time.Now().Before(part.until) && (!longest.Complete || !longest.has(file)) {
			return part.forPredictor(false), true
		}
	}
	return longest.forPredictor(true), true
}

// listAfter adds the part of a directory that begins with a file.
func (s *listings) listAfter(ctx context.Context, c *Client, file *Entry) {
	paths, entries, names := []string{file.Path}, []*Entry{file}, 0
	for e, err := range c.List(ctx, path.Dir(file.Path), ListOptions{WithTickets: true, Ordered: true, After: file.Path, Limit: partNames}) {
		if err != nil {
			return // the predictor asks again if reads stay slow
		}
		if names++; !e.Dir {
			paths, entries = append(paths, e.Path), append(entries, e)
		}
	}
	c.Remember(entries[1:])
	l := Listing{Paths: paths, Entry: func(i int) *Entry { return entries[i] }, Complete: names < partNames}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.parts = slices.Insert(s.parts[:min(len(s.parts), maxParts-1)], 0, listedPart{l, time.Now().Add(partLifetime)})
}
