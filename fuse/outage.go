package fuse

import (
	"context"
	"log/slog"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/time/rate"

	"millrace/fuse/internal/inflight"
	"millrace/fuse/internal/kernel"
	"millrace/internal/outage"
	"millrace/internal/wait"
)

// withOutages returns a context whose calls behave as Config.Hard says.
func (m *Mount) withOutages(ctx context.Context) context.Context {
	if !m.cfg.Hard {
		return outage.Soft(ctx)
	}
	logging := rate.Sometimes{Interval: time.Minute}
	return outage.Hard(ctx, func(why error) {
		logging.Do(func() { m.log.WarnContext(ctx, "programs wait for the cluster; still trying", slog.Any("error", why)) })
	})
}

// admit returns what the kernel is to talk to, and a function that serves it until the connection ends.
// stop ends the calls that still wait after an unmount.
func (m *Mount) admit(raw gofuse.RawFileSystem, fs *fileSystem, stop func()) (_ gofuse.RawFileSystem, serve func(*gofuse.Server)) {
	raw, calls := inflight.Wrap(raw, &fs.Req.Gate, m.cfg.Hard, fs.isLocked)
	if calls.Crash = fs.crash; !m.cfg.Hard {
		return raw, (*gofuse.Server).Serve
	}
	return raw, func(s *gofuse.Server) {
		device := kernel.DeviceOf(s)
		fs.Req.Background(func(ctx context.Context) { calls.Run(ctx, device.Interrupt) })
		fs.Req.Background(func(ctx context.Context) {
			for device.IsConnected() {
				if wait.For(ctx, time.Second) != nil {
					return
				}
			}
			_ = wait.For(ctx, m.cfg.UnmountTimeout.Std()) // then it has stopped already
			stop()
		})
		s.Serve()
		calls.Wait()
	}
}

// isLocked reports whether the close of an open file may free a lock.
func (fs *fileSystem) isLocked(handle uint64) bool {
	if fs.Locks.Empty() {
		return false
	}
	h, ok := fs.Files.Get(handle)
	return ok && (h.Locks.Load() != nil || fs.Locks.Find(h.Ops.LockKey()) != nil)
}
