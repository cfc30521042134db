package builds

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
	"millrace/cachemaster/internal/await"
	"millrace/internal/errs"
)

// buildsFile holds Last in the data directory. Older builds ignore it.
const buildsFile = "builds.json"

// Last remembers the build that each master and worker announced last, so that a
// member that is away does not keep a feature from being used.
//
// It is kept outside of Raft, where a new command would stop an older master. Workers
// announce themselves to every master, masters to the leader, which passes that on.
// Losing it is safe: a member that is not remembered has to be heard from.
//
// It is safe for concurrent use.
type Last struct {
	file    string
	log     *slog.Logger
	unsaved chan struct{} // holds a value after a change

	mu    sync.Mutex
	Known knownBuilds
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

// OpenLast reads what the last run left in a data directory.
func OpenLast(dir string, log *slog.Logger) *Last {
	l := &Last{file: filepath.Join(dir, buildsFile), log: log, unsaved: make(chan struct{}, 1)}
	l.Known = knownBuilds{Masters: map[string]knownBuild{}, Workers: map[string]knownBuild{}}
	var saved knownBuilds
	text, err := os.ReadFile(l.file)
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	switch {
	case err == nil:
		maps.Copy(l.Known.Masters, saved.Masters)
		maps.Copy(l.Known.Workers, saved.Workers)
	case !errors.Is(err, fs.ErrNotExist):
		log.Warn("the versions of members are unknown until they announce them again", "error", errs.Wrap(err, "read", l.file))
	}
	return l
}

// Master returns what a master announced last; nil if that is not known.
func (l *Last) Master(id string) *api.Build { return l.get(l.Known.Masters, id) }

// Worker is Master for a worker.
func (l *Last) Worker(id string) *api.Build { return l.get(l.Known.Workers, id) }

func (l *Last) get(of map[string]knownBuild, id string) *api.Build {
	l.mu.Lock()
	defer l.mu.Unlock()
	if b, ok := of[id]; ok {
		return b.proto()
	}
	return nil
}

// PutMaster records the announcement of a member of the group, and reports whether it
// differs from the one before.
func (l *Last) PutMaster(id string, b *api.Build) bool { return l.put(l.Known.Masters, id, b) }

// PutWorker records the announcement of a registered worker.
func (l *Last) PutWorker(id string, b *api.Build) { l.put(l.Known.Workers, id, b) }

func (l *Last) put(into map[string]knownBuild, id string, b *api.Build) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if was, ok := into[id]; ok && was.equal(knownBuildOf(b)) {
		return false
	}
	into[id] = knownBuildOf(b)
	await.Poke(l.unsaved)
	return true
}

// Masters returns what the leader passes on.
func (l *Last) Masters() map[string]*api.Build {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make(map[string]*api.Build, len(l.Known.Masters))
	for id, b := range l.Known.Masters {
		all[id] = b.proto()
	}
	return all
}

// SetMasters takes over what the leader passed on. An older leader passes on nothing, and
// then all is forgotten: a downgrade under it would go unnoticed.
func (l *Last) SetMasters(told map[string]*api.Build) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if maps.EqualFunc(l.Known.Masters, told, func(a knownBuild, b *api.Build) bool { return a.equal(knownBuildOf(b)) }) {
		return
	}
	clear(l.Known.Masters)
	for id, b := range told {
		l.Known.Masters[id] = knownBuildOf(b)
	}
	await.Poke(l.unsaved)
}

// DropRemoved forgets the members that a change of the replicated state has removed.
func (l *Last) DropRemoved(old, next *fsm.State) {
	if len(next.Masters) >= len(old.Masters) && len(next.Workers) >= len(old.Workers) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.Known.Masters, func(id string, _ knownBuild) bool { _, ok := next.Masters[id]; return !ok })
	maps.DeleteFunc(l.Known.Workers, func(id string, _ knownBuild) bool { _, ok := next.Workers[id]; return !ok })
	await.Poke(l.unsaved)
}

// Run saves changes until ctx ends, and those that are left then.
func (l *Last) Run(ctx context.Context) {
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
func (l *Last) save(ctx context.Context) {
	l.mu.Lock()
	text, err := json.Marshal(l.Known)
	l.mu.Unlock()
	if err == nil {
		err = renameio.WriteFile(l.file, append(text, '\n'), 0o600)
	}
	if err != nil {
		l.log.WarnContext(ctx, "after a restart, the versions of members will be unknown until they announce them again",
			"error", errors.Join(errs.Wrap(err, "write", l.file), os.RemoveAll(l.file)))
	}
}
