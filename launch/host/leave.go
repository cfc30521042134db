package host

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"millrace/cacheworker"
	"millrace/client"
	"millrace/fuse"
	"millrace/gateway/health"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/launch/internal/memtier"
	"millrace/tier"
)

// Leave takes this host out of its cluster, and removes what Init or Join has made. awaitDrained returns when
// workers have nothing left to move. With force, or if the cluster has removed this host, the masters are not
// asked and the data stays. kept names the directories that are left with data.
func (h *Host) Leave(ctx context.Context, force bool, awaitDrained func(*client.Client, []string) error) (kept []string, _ error) {
	if err := errors.Join(needRoot(), unlessAbsent(h.load())); err != nil {
		return nil, err
	}
	if h.settings == nil && !exists(keyFile) {
		return nil, removeEmpty(Dir) // the files of a set-up by hand stay
	}
	if !force && h.settings != nil && exists(keyFile) && !exists(leavingFile) {
		if err := h.withdraw(ctx, awaitDrained); errors.Is(err, errs.Unavailable) || errors.Is(err, errs.Invalid) {
			return nil, errs.E(errs.KindOf(err), "", "", err).WithHint("--force leaves without the masters, and keeps this host's data")
		} else if err != nil {
			return nil, err
		}
	}
	if err := h.stop(ctx); err != nil {
		return nil, err
	}
	if exists(leavingFile) && h.settings != nil && !force {
		if err := h.deleteData(); err != nil {
			return nil, err
		}
	}
	return h.removeFiles(ctx)
}

// removeFiles removes the mount point, and what is in Dir. It returns the directories that are left with data.
func (h *Host) removeFiles(ctx context.Context) (kept []string, _ error) {
	files := []string{authorityDir, keyFile, TokenFile(security.Worker), TokenFile(security.Master), SecretsDir, securityDir, leavingFile, ConfigFile}
	if s := h.settings; s != nil {
		kept = slices.DeleteFunc(h.dataDirs(), func(dir string) bool { return !hasEntries(dir) })
		if slices.Contains(kept, s.Master.DataDir) && exists(authorityDir) { // a master's state is of use only with its authority
			kept, files = append(kept, authorityDir), files[1:]
		}
		if _, err := os.ReadDir(s.FUSE.MountPoint); errors.Is(err, syscall.ENOTCONN) { // its process was killed
			_ = fuse.Unmount(ctx, s.FUSE.MountPoint, true) // a dead mount is no reason to stay
		}
		_ = syscall.Rmdir(s.FUSE.MountPoint) // if it is empty
	}
	for _, file := range files {
		if err := os.RemoveAll(file); err != nil {
			return nil, err
		}
	}
	return kept, removeEmpty(Dir)
}

// withdraw does the steps that need the masters.
func (h *Host) withdraw(ctx context.Context, awaitDrained func(*client.Client, []string) error) error {
	if err := errors.Join(h.renewOwn(), h.sync(ctx)); errors.Is(err, errs.Permission) {
		h.Log.WarnContext(ctx, "the cluster has let go of this host already", "reason", err)
		return nil
	} else if err != nil {
		return err
	}
	cl, err := h.dial(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = cl.Close() }() // it has written nothing
	return h.asHost(security.Admin, func(c Cluster) error {
		self, hosts, err := c.find(ctx, h.name())
		if err != nil {
			return err
		}
		if err := h.checkLeaving(ctx, cl, self, hosts); err != nil {
			return err
		}
		if hosts == 1 {
			return daemon.WriteFile(leavingFile, nil, 0o644)
		}
		for _, id := range self.Workers {
			if err := cl.DrainWorker(ctx, id); err != nil {
				return err
			}
		}
		for _, step := range []func() error{
			func() error { return awaitDrained(cl, self.Workers) },
			func() error { return removeMaster(ctx, cl, self) },
			func() error { return h.stop(ctx) },
			func() error { return forgetWorkers(ctx, cl, self) },
			h.deleteData,
		} {
			if err := step(); err != nil {
				return err
			}
		}
		if err := c.deny(ctx, h.name()); !errors.Is(err, errs.Permission) { // which a repeated call gets, once it has succeeded
			return err
		}
		return nil
	})
}

// checkLeaving refuses to let a host go whose cluster would lose files, or its last master.
func (h *Host) checkLeaving(ctx context.Context, cl *client.Client, self Member, hosts int) error {
	st, err := cl.Status(ctx)
	if err != nil {
		return err
	}
	runs := slices.ContainsFunc(st.Workers, func(w client.WorkerStatus) bool {
		return slices.Contains(self.Workers, w.ID) && (w.State == "live" || w.State == "draining")
	})
	if err := h.checkStored(runs); err != nil {
		return err
	}
	switch {
	case hosts == 1 && (len(st.Masters) > 1 || len(st.Workers) > len(self.Workers)):
		return errs.Errorf(errs.Busy, "this is the last joined host, but the cluster has masters or workers that were set up by hand").WithHint("remove those first")
	case hosts == 1 && health.HasNative(st):
		return errs.Errorf(errs.Busy, "this is the last host of a cluster with native or write-back files").
			WithHint("unbind those with `millrace ufs rm`, or keep them on this host with --force")
	case hosts > 1 && len(st.Masters) == 1 && st.Masters[0].ID == self.Name:
		return errs.Errorf(errs.Busy, "this host has the only master of %d hosts", hosts).
			WithHint("run `millrace join --master` on another, or have the others leave first")
	}
	return nil
}

// checkStored refuses a worker that has the only copy of written files. The drafts of one that runs may still be stored.
func (h *Host) checkStored(runs bool) error {
	for _, dir := range h.dataDirs() {
		if drafts, kept := cacheworker.Unstored(dir); kept || drafts && !runs {
			return errs.Errorf(errs.Busy, "%s has written files that were not stored", dir).
				WithHint("while this host's roles run, see `millrace recovery ls`; --force leaves, and keeps them")
		}
	}
	return nil
}

// stop ends the roles, whether systemd runs them or a command in the foreground.
func (h *Host) stop(ctx context.Context) error {
	if err := removeUnits(ctx, roleMount, "gateway", "worker", roleAgent, "master"); err != nil {
		return err
	}
	all := []unit{{role: "command", dataDir: Dir}}
	if h.settings != nil {
		all = append(all, unitsOf(h.settings, security.Master)...)
	}
	lock, err := daemon.LockDir(Dir, "")
	if err == nil {
		err = lock.Close()
	} else if pid, _ := daemon.Holder(Dir); errors.Is(err, errs.Busy) && pid > 0 {
		err = syscall.Kill(pid, syscall.SIGTERM)
	}
	for _, u := range all {
		if err == nil {
			err = h.awaitEnd(ctx, u)
		}
	}
	return err
}

// deleteData empties the caches, and the data directories that are at their default places. Others may hold
// the user's files too.
func (h *Host) deleteData() error {
	if err := h.checkStored(false); err != nil {
		return errors.Join(err, os.RemoveAll(leavingFile))
	}
	s := h.settings
	failed := tier.Remove(cmp.Or(s.Worker.MemoryDir, memtier.DefaultDir(s.Worker.DataDir)))
	for _, t := range s.Worker.Tiers {
		failed = errors.Join(failed, tier.Remove(t.Dir, cacheworker.DraftsFolder))
	}
	for _, dir := range []string{s.Master.DataDir, s.Worker.DataDir, s.Gateway.DataDir, mountDir(s)} {
		if !inStateDir(dir) {
			continue
		}
		if err := os.RemoveAll(dir); hasEntries(dir) { // an empty one may be the mount point of a disk
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

func hasEntries(dir string) bool {
	names, _ := os.ReadDir(dir) // what is not there has none
	return slices.ContainsFunc(names, func(e os.DirEntry) bool { return e.Name() != "lost+found" })
}

// removeEmpty removes a directory that has nothing but its lock.
func removeEmpty(dir string) error {
	err := os.RemoveAll(filepath.Join(dir, daemon.LockFile))
	_ = os.Remove(dir) // if it is empty
	return err
}
