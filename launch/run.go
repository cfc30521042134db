package launch

import (
	"context"
	"path/filepath"
)

// RunMaster runs a master in this process until ctx ends or the master does.
func RunMaster(ctx context.Context, s *Settings, d Deps) error {
	if err := s.NeedDirs(roleMaster); err != nil {
		return err
	}
	if err := s.checkMasterReach(ctx); err != nil {
		return unreachable(roleMaster, err)
	}
	if firstStart(s.Master.DataDir) {
		if err := s.checkVoters(ctx); err != nil {
			d.Log.WarnContext(ctx, "this may be the configuration of another host", "role", roleMaster, "err", err)
		}
	}
	n, err := newNode(s, d)
	if err != nil {
		return err
	}
	dir := s.Master.DataDir
	if err := n.lock(dir, "--data-dir or master.data_dir"); err != nil {
		return n.fail(ctx, err)
	}
	l, err := n.listenMaster(ctx)
	if err != nil {
		return n.fail(ctx, err)
	}
	m, err := n.startMaster(ctx, l)
	if err != nil {
		return n.fail(ctx, err)
	}
	if err := n.addresses.Write(dir); err != nil {
		return n.fail(ctx, err)
	}
	return n.serve(ctx, m.Ready)
}

// RunWorker runs a worker in this process until ctx ends or the worker does.
func RunWorker(ctx context.Context, s *Settings, d Deps) error {
	if err := s.NeedDirs(roleWorker); err != nil {
		return err
	}
	if err := s.checkWorkerReach(ctx); err != nil {
		return unreachable(roleWorker, err)
	}
	dir, err := filepath.Abs(s.Worker.DataDir)
	if err != nil {
		return err
	}
	memory, err := s.Worker.memory(true, dir)
	if err != nil {
		return err
	}
	n, err := newNode(s, d)
	if err != nil {
		return err
	}
	relaxWorker(d.Environ)
	dir = s.Worker.DataDir
	if err := n.lock(dir, "--data-dir or worker.data_dir"); err != nil {
		return n.fail(ctx, err)
	}
	l, err := n.listenWorker(ctx)
	if err != nil {
		return n.fail(ctx, err)
	}
	w, err := n.startWorker(ctx, l, memory, s.Cluster.Masters)
	if err != nil {
		return n.fail(ctx, err)
	}
	if err := n.addresses.Write(dir); err != nil {
		return n.fail(ctx, err)
	}
	n.created = nil
	return n.serve(ctx, n.readyOrAlone(ctx, w.Ready))
}
