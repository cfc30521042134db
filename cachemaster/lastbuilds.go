package cachemaster

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/google/renameio/v2"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
)

// buildsFile holds lastBuilds in the data directory. Older builds ignore it.
const buildsFile = "builds.json"

// lastBuilds remembers the build that each master and worker announced last, so that a
// member that is away does not keep a feature from being used.
//
// It is kept outside of Raft, where a new command would stop an older master. Workers
// announce themselves to every master, masters to the leader, which passes that on.
// Losing it is safe: a member that is not remembered has to be heard from.
//
// It is safe for concurrent use.
type lastBuilds struct {
	file    string
	log     *slog.Logger
	unsaved chan struct{} // holds a value after a change

	mu    sync.Mutex
	known knownBuilds
}

// knownBuilds is the content of buildsFile, by ID. It holds members of the group and
// registered workers only.
type knownBuilds struct {
	Masters map[string]knownBuild `json:"masters"`
	Workers map[string]knownBuild `json:"workers"`
}

// knownBuild is an api.Build; the zero value is a release that announces none.
type knownBuild struct {
	Version  string   `json:"version,omitempty"`
	Features []string `json:"features,omitempty"`
}

func knownBuildOf(b *api.Build) knownBuild { return knownBuild{b.GetVersion(), b.GetFeatures()} }

func (b knownBuild) proto() *api.Build { return &api.Build{Version: b.Version, Features: b.Features} }

func (b knownBuild) equal(other knownBuild) bool {
	return b.Version == other.Version && slices.Equal(b.Features, other.Features)
}

// openLastBuilds reads what the last run left in a data directory.
func openLastBuilds(dir string, log *slog.Logger) *lastBuilds {
	l := &lastBuilds{file: filepath.Join(dir, buildsFile), log: log, unsaved: make(chan struct{}, 1)}
	l.known = knownBuilds{Masters: map[string]knownBuild{}, Workers: map[string]knownBuild{}}
	var saved knownBuilds
	text, err := os.ReadFile(l.file)
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	switch {
	case err == nil:
		maps.Copy(l.known.Masters, saved.Masters)
		maps.Copy(l.known.Workers, saved.Workers)
	case !errors.Is(err, fs.ErrNotExist):
		log.Warn("the versions of members are unknown until they announce them again", "error", errs.Wrap(err, "read", l.file))
	}
	return l
}

// master returns what a master announced last; nil if that is not known.
func (l *lastBuilds) master(id string) *api.Build { return l.get(l.known.Masters, id) }

// worker is master for a worker.
func (l *lastBuilds) worker(id string) *api.Build { return l.get(l.known.Workers, id) }

func (l *lastBuilds) get(of map[string]knownBuild, id string) *api.Build {
	l.mu.Lock()
	defer l.mu.Unlock()
	if b, ok := of[id]; ok {
		return b.proto()
	}
	return nil
}

// putMaster records the announcement of a member of the group, and reports whether it
// differs from the one before.
func (l *lastBuilds) putMaster(id string, b *api.Build) bool { return l.put(l.known.Masters, id, b) }

// putWorker records the announcement of a registered worker.
func (l *lastBuilds) putWorker(id string, b *api.Build) { l.put(l.known.Workers, id, b) }

func (l *lastBuilds) put(into map[string]knownBuild, id string, b *api.Build) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if was, ok := into[id]; ok && was.equal(knownBuildOf(b)) {
		return false
	}
	into[id] = knownBuildOf(b)
	l.changed()
	return true
}

// masters returns what the leader passes on.
func (l *lastBuilds) masters() map[string]*api.Build {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make(map[string]*api.Build, len(l.known.Masters))
	for id, b := range l.known.Masters {
		all[id] = b.proto()
	}
	return all
}

// setMasters takes over what the leader passed on. An older leader passes on nothing, and
// then all is forgotten: a downgrade under it would go unnoticed.
func (l *lastBuilds) setMasters(told map[string]*api.Build) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if maps.EqualFunc(l.known.Masters, told, func(a knownBuild, b *api.Build) bool { return a.equal(knownBuildOf(b)) }) {
		return
	}
	clear(l.known.Masters)
	for id, b := range told {
		l.known.Masters[id] = knownBuildOf(b)
	}
	l.changed()
}

// dropRemoved forgets the members that a change of the replicated state has removed.
func (l *lastBuilds) dropRemoved(old, next *fsm.State) {
	if len(next.Masters) >= len(old.Masters) && len(next.Workers) >= len(old.Workers) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.known.Masters, func(id string, _ knownBuild) bool { _, ok := next.Masters[id]; return !ok })
	maps.DeleteFunc(l.known.Workers, func(id string, _ knownBuild) bool { _, ok := next.Workers[id]; return !ok })
	l.changed()
}

func (l *lastBuilds) changed() {
	select {
	case l.unsaved <- struct{}{}:
	default:
	}
}

// run saves changes until ctx ends, and those that are left then.
func (l *lastBuilds) run(ctx context.Context) {
	for {
		select {
		case <-l.unsaved:
			l.save(ctx)
		case <-ctx.Done():
			if len(l.unsaved) > 0 {
				l.save(ctx)
			}
			return
		}
	}
}

// save replaces the file. If that fails it is removed, since it is out of date.
func (l *lastBuilds) save(ctx context.Context) {
	l.mu.Lock()
	text, err := json.Marshal(l.known)
	l.mu.Unlock()
	if err == nil {
		err = renameio.WriteFile(l.file, append(text, '\n'), 0o600)
	}
	if err != nil {
		l.log.WarnContext(ctx, "after a restart, the versions of members will be unknown until they announce them again",
			"error", errors.Join(errs.Wrap(err, "write", l.file), os.RemoveAll(l.file)))
	}
}
