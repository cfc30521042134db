package copyjob

import (
	"cmp"
	"context"
	"path"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/semaphore"

	"millrace/cachemaster/edit"
	"millrace/cachemaster/namespace"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// backup is the state of the moves to a job's backup directory. It is safe for concurrent use.
type backup struct {
	moves *semaphore.Weighted
	dirs  *lru.Cache[string, bool] // that exist, by their paths below it
}

func newBackup() backup {
	dirs, _ := lru.New[string, bool](1024) // the size is positive
	return backup{moves: semaphore.NewWeighted(changesAtOnce), dirs: dirs}
}

// KeepsOld reports whether a file needs BackUp before it is written. A worker then answers
// errs.Exists, unless it finds the file unchanged.
func (c *Copy) KeepsOld(f *File) bool { return c.job.BackupDir != "" && f.old != nil && !f.redo }

// BackUp moves what the target has under the name of a file to the backup directory.
func (c *Copy) BackUp(ctx context.Context, f *File) error {
	if err := c.discard(ctx, f.old); err != nil {
		return err
	}
	if err := c.index(ctx, c.changeFor(&f.source.record)); err != nil {
		return err
	}
	f.old, f.redo = nil, true
	return nil
}

// discard is remove, but moves what is no directory to the backup directory if the job has one.
func (c *Copy) discard(ctx context.Context, n *node) error {
	if c.job.BackupDir == "" || n.stored.isDir() {
		return c.remove(ctx, n)
	}
	if err := c.backup.moves.Acquire(ctx, 1); err != nil {
		return err
	}
	defer c.backup.moves.Release(1)
	to := namespace.Absolute(string(c.job.BackupDir), cmp.Or(n.key, path.Base(c.target.root)))
	err := c.makeBackupDir(ctx, n.key)
	if err == nil {
		err = c.move(ctx, n, to)
	}
	if err == nil || namespace.Passing(err) {
		return err
	}
	if now, failure := c.target.stat(ctx, n.key); now == nil && failure == nil {
		return nil
	}
	return errs.Errorf(errs.Invalid, "%s cannot be moved to %s: %s", c.target.path(n.key), to, err.Error()).
		WithHint("remove the cause, or name another --backup-dir")
}

func (c *Copy) move(ctx context.Context, n *node, to string) error {
	if err := c.edit(ctx, n.key, edit.Request{Op: edit.Rename, To: to}); err != nil || !keepsAttr(c.to) || n.stored.inode.Links == 1 {
		return err
	}
	return c.remove(ctx, n) // a rename onto another name of the same file leaves both
}

// makeBackupDir makes the directories above a key, with the modes and owners that they have in the target.
func (c *Copy) makeBackupDir(ctx context.Context, key string) error {
	backups := side{Deps: &c.Deps, root: string(c.job.BackupDir)}
	for _, dir := range append([]string{""}, dirsBetween("", key)...) {
		if _, made := c.backup.dirs.Get(dir); made {
			continue
		}
		there, err := backups.stat(ctx, dir)
		switch {
		case err != nil:
		case there != nil && !there.isDir(): // nothing is moved through a link
			err = errs.Errorf(errs.NotDir, "%s is no directory", backups.path(dir))
		default:
			err = c.mkdirLike(ctx, backups.path(dir), dir, there)
		}
		if err != nil {
			return err
		}
		c.backup.dirs.Add(dir, true)
	}
	return nil
}

// mkdirLike makes p like the target's directory with a key. If it is there, it loses the permissions which that lacks.
func (c *Copy) mkdirLike(ctx context.Context, p, key string, there *node) error {
	like, err := c.target.stat(ctx, key)
	if err != nil {
		return err
	}
	var a attr.Change
	if like != nil && like.isDir() {
		if a = permissionsOf(like.attr); c.to.Tree() != nil { // elsewhere the leader's user may not set owners
			a.UID, a.GID = like.attr.UID, like.attr.GID
		}
	}
	if there == nil {
		err = c.editAt(ctx, p, edit.Request{Op: edit.Mkdir, Parents: true, Attr: a})
	} else if has := permissionsOf(there.attr); keepsAttr(c.to) && narrow(&has, a) {
		err = c.editAt(ctx, p, edit.Request{Op: edit.SetAttr, Attr: has})
	}
	if err != nil || like == nil || !like.isDir() {
		return err
	}
	return c.index(ctx, indexChange{path: p, kind: like.kind, attr: c.attrFor(&like.record), made: there == nil || key != "" || c.continued})
}
