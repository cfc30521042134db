package launch

import (
	"context"
	"errors"
	"net"
	"time"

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
		for {
			err := m.Serve(ctx, n.settings.Security.Restrict(l))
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
