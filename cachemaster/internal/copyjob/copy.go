// Package copyjob is the leader's part of a copy job, but for what it shares with loads: package
// loadjob counts its files, and package scheduler gives them to workers.
//
// Source and target are walked in the same order (walk.go), each completed by its manifests
// (view.go, layers.go, merge.go, manifest.go), and joined by name. A job has up to three passes:
//
//  1. plan.go makes directories and links, and yields the regular files for the workers (file.go).
//     It narrows the modes of directories before it fills them (interim.go), and is repeated if
//     files vanish meanwhile (catchup.go).
//  2. prune.go removes what the source lacks, or moves it (backup.go), if the job is to and there is
//     any. The first pass is then repeated for the names that it had to defer.
//  3. finish.go makes hard links, sets attributes, and writes the target's manifest.
//
// Each pass only does what is missing, so a new leader begins again with the first.
//
// Invariants:
//   - A name of the source is copied, is filtered out, fails, or is reported as left out.
//   - No link is trusted more than its original (links.go).
//   - A name is pruned only if the source lacked it in the first pass (spool.go) and in the second,
//     nothing has failed, and it is not the source's own (overlap.go).
//   - Nothing is written through a symbolic link that a listing has shown.
//   - A manifest names only files that the target had when it was written.
//   - A record gives no permission to another version of its file that this version lacks.
//   - In a bucket, a private name is so before it has its bytes (index.go).
//   - Memory does not grow with the files, but for bounded tables of exceptions.
package copyjob

import (
	"context"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/loadjob"
)

// Editor is a part of edit.Editor.
type Editor interface {
	Committed(paths []string)
	Closed(dir string)
	Xattrs(ctx context.Context, p string) (map[string][]byte, error)
}

// Trees does what an Editor cannot; see native.Service.
type Trees interface {
	Make(ctx context.Context, at namespace.Place, made *api.TreeMake) error
	Link(ctx context.Context, at namespace.Place, existing string) error
	Xattrs(ctx context.Context, at namespace.Place) (map[string][]byte, error)
}

// Writing is what copies need beside what loads do.
type Writing struct {
	Editor   Editor
	Modes    *modes.Guard // which makes the changes
	Trees    Trees
	Stores   *namespace.Stores
	SpoolDir string
	// AwaitHolders returns when mounts have dropped what they had cached of these names.
	AwaitHolders func(ctx context.Context, writer string, paths, trees []string) error
	// AwaitHistory is history.Guard.Await.
	AwaitHistory func(context.Context) error
}

// Deps is what a copy is given.
type Deps struct {
	Writing

	Namespace *namespace.Namespace
	State     func() *fsm.State
	// Worker returns any live one, and waits until there is one.
	Worker func(context.Context) (api.CopyServiceClient, error)
	// Pause waits after so many attempts have failed.
	Pause func(ctx context.Context, attempts int) error

	account *access.Account // of the job
}

// asUser returns a context in which modes apply as they do to the job's submitter.
func (d *Deps) asUser(ctx context.Context) context.Context { return access.WithAccount(ctx, d.account) }

func (d *Deps) modes(ctx context.Context) *modes.Checker { return d.Modes.For(d.asUser(ctx)) }

// Job says what is to be copied.
type Job struct {
	fsm.Copy

	Options loadjob.Options
	Started time.Time
	Scope   loadjob.Scope // the part of the source whose files are copied
	Rights  access.Rights // of its owner
}

// Copy is one run of a job. List, CatchUp, Prune, Finish and Close are called one after the other. The
// methods for its files are safe for concurrent use, each file by one caller at a time.
type Copy struct {
	Deps

	job            Job
	source, target side
	to             fsm.Mount // of the target

	// What the first pass has found.
	planned    bool   // it came to its end
	incomplete error  // why the listing of the source was
	extra      spool  // what the target has and the source lacks, if the job removes that
	unstored   spool  // what the source has and only a manifest can hold, likewise
	skipped    keySet // names of the source that are not copied, and whose contents are not known
	blocked    keySet // names that a directory of the target has until it is pruned
	missed     keySet // names before the cursor of an earlier leader that the target lacks
	hasFile    bool   // the source has a regular file
	stored     bool   // the source is in an under-store, and not in a manifest alone
	continued  bool   // the target had a manifest of its own before
	described  bool   // the source has attributes or times of its own

	catchUp  catchUps
	pruned   bool
	deferred bool // List is called for the blocked and missed names
	backup   backup
}

// New checks a job, and starts nothing.
func New(ctx context.Context, d Deps, job Job) (*Copy, error) {
	d.account = access.DecodeAccount(job.Account).AsOwner()
	c := &Copy{Deps: d, job: job, extra: spool{dir: d.SpoolDir}, unstored: spool{dir: d.SpoolDir}, backup: newBackup()}
	c.source, c.target = side{Deps: &c.Deps, root: string(job.Source), isSource: true}, side{Deps: &c.Deps, root: string(job.Target)}
	err := d.retry(ctx, func() (err error) {
		c.to, err = Check(ctx, d.Namespace, d.Stores, d.State(), job.Copy)
		return err
	})
	c.source.nested = keepsAttr(c.to) // in another bucket, the copies of such manifests do their work
	return c, err
}

// Close frees what the run holds.
func (c *Copy) Close() {
	c.extra.close()
	c.unstored.close()
}

// attempts is how often the leader tries what fails for a transient reason.
const attempts = 6

func (d *Deps) retry(ctx context.Context, try func() error) error {
	for n := 1; ; n++ {
		if err := try(); !namespace.Passing(err) || n == attempts || d.Pause(ctx, n) != nil {
			return err
		}
	}
}

// takes reports whether a name of the source passes the filters. A directory that does not is
// made all the same when something in it does.
func (c *Copy) takes(n *node) bool {
	o := &c.job.Options
	if n.ticket != nil {
		return o.Takes(new(c.entryOf(n)), c.job.Started)
	}
	return o.TakesName(c.source.path(n.key)) && (!n.isDir() || o.MinSize+o.MaxSize == 0 && o.NewerThan+o.OlderThan == 0)
}

// keepsAttr reports whether the files of a mount have modes, owners and times that can be set.
func keepsAttr(m fsm.Mount) bool { return m.Back != nil || namespace.IsFileSystem(m) }
