package fuse

import (
	"context"
	"log/slog"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/time/rate"

	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/killable"
	"millrace/internal/outage"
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

// killable returns what the kernel is to talk to, and a function that serves it until the connection ends.
func (m *Mount) killable(fs gofuse.RawFileSystem, req *kernel.Requests) (_ gofuse.RawFileSystem, serve func(*gofuse.Server)) {
	if !m.cfg.Hard {
		return fs, (*gofuse.Server).Serve
	}
	fs, calls := killable.Wrap(fs)
	return fs, func(s *gofuse.Server) {
		req.Background(func(ctx context.Context) { calls.Run(ctx, kernel.Interrupter(s)) })
		s.Serve()
		calls.Wait()
	}
}
