package main

import (
	"context"
	"fmt"
	"path"
	"sync"
)

// marker is the name that says that a checkpoint is whole.
const marker = "_SUCCESS"

// markerWatch checks that no marker reaches the S3 server before the files of its directory. It is
// safe for concurrent use.
type markerWatch struct {
	has func(ctx context.Context, path string) (bool, error) // asks the server

	mu      sync.Mutex
	dirs    map[string][]string // the names of their files
	checked int
	failure error
}

// watch begins before the marker gets its name, and must be ended by forget before a file loses its
// name. A directory is watched only once.
func (m *markerWatch) watch(dir string, names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dirs == nil {
		m.dirs = map[string][]string{}
	}
	m.dirs[dir] = names
}

func (m *markerWatch) forget(dir string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.dirs, dir)
}

// arrives is called before the server gets a request that stores an object.
func (m *markerWatch) arrives(ctx context.Context, p string) {
	if path.Base(p) != marker {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	names, watched := m.dirs[path.Dir(p)]
	for _, name := range names {
		switch found, err := m.has(ctx, path.Join(path.Dir(p), name)); {
		case err != nil:
			m.failure = err
		case !found:
			m.failure = fmt.Errorf("%w: %s has reached the bucket before %s", errWrong, p, name)
		}
	}
	if watched {
		m.checked++
	}
}

// result returns how many markers were checked, and a violation if there was one.
func (m *markerWatch) result() (checked int, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.checked, m.failure
}
