package launch

import (
	"context"
	"errors"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"millrace/csi/mounter"
	"millrace/internal/child"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/launch/process"
)

// Two mounters of a node overlap in an upgrade. The one that has locked the data directory is in charge.

// successorGrace is for how long a mounter that has retired leaves the lock to its successor.
const successorGrace = 5 * time.Second

// handBackTimeout is for how long a mounter that stops waits for another to take its volumes.
const handBackTimeout = 45 * time.Second

// startInCharge has m serve its socket whenever no successor does. A retired one stays, and stays ready: Kubernetes
// would else restart it or delete it, with the mounts that it still has.
func (n *node) startInCharge(ctx context.Context, p MounterPlan, m *mounter.Mounter) error {
	var lock *daemon.Lock
	var l net.Listener
	takeCharge := func() (err error) {
		if lock, err = daemon.LockDir(p.DataDir, "--data-dir"); err != nil {
			return err
		}
		if l, err = daemon.Listen(ctx, daemon.Endpoint{What: "the mounter", Setting: "--socket", Network: "unix", Address: p.Socket}); err != nil {
			return errors.Join(err, lock.Close())
		}
		return nil
	}
	err := takeCharge()
	if p.TakeOver && errors.Is(err, errs.Busy) {
		if err := mounter.NewClient(p.Socket).Retire(ctx); err != nil {
			return errs.E(errs.Busy, "take over", p.DataDir, err).WithHint("a mounter of an older version cannot retire: drain the node, and delete its pod")
		}
		err = n.waitReady(ctx, "mounter", takeCharge)
	}
	if err != nil {
		return err
	}
	n.addresses.Set(csiRole, "the mounter", p.Socket)
	n.group.Start(ctx, "the mounter", func(ctx context.Context) error {
		defer m.Stop()
		defer announceMounter(context.WithoutCancel(ctx), p.DataDir, m)()
		for {
			err := m.Serve(ctx, l)
			if _, _ = l.Close(), lock.Close(); !errors.Is(err, mounter.ErrRetired) {
				return err
			}
			n.log.InfoContext(ctx, "retired; another mounter takes the volumes over")
			for err != nil {
				if wait.For(ctx, successorGrace) != nil {
					return ctx.Err()
				}
				err = takeCharge()
			}
			n.log.WarnContext(ctx, "the other mounter has ended; this one is in charge again")
		}
	})
	return nil
}

// announceMounter tells other mounters of this one, by a shared lock of the directory. leave ends that, and waits
// while one of them could take over: the rollback of a rollout deletes a pod that has some volumes already.
func announceMounter(ctx context.Context, dataDir string, m *mounter.Mounter) (leave func()) {
	dir, _ := os.Open(dataDir) // without it nobody waits
	lock := func(how int) error { return unix.Flock(int(dir.Fd()), how) }
	_ = lock(unix.LOCK_SH)
	return func() {
		defer dir.Close()
		ctx, cancel := context.WithTimeout(ctx, handBackTimeout)
		defer cancel()
		for _ = lock(unix.LOCK_UN); m.HasProcesses() && errors.Is(lock(unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK); {
			if wait.For(ctx, pollInterval) != nil {
				return
			}
		}
	}
}

// ifServed returns a mounter.Mounter.TakeOver.
func ifServed(start mounter.Starter) mounter.Starter {
	return func(ctx context.Context, v mounter.Volume, point, dataDir string) (*child.Process, error) {
		lock, err := daemon.LockDir(process.MountDir(dataDir, point), "--data-dir")
		if errors.Is(err, errs.Busy) {
			return start(ctx, v, point, dataDir)
		}
		if err == nil {
			err = lock.Close()
		}
		return nil, errors.Join(mounter.ErrNoPredecessor, err)
	}
}
