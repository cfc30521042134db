package client

import (
	"context"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/leader"
)

const (
	reportEvery   = time.Second      // while counters change
	reportAnyway  = 10 * time.Second // so that a new leader learns of the client
	reportTimeout = 2 * time.Second

	module = "millrace"
)

// CacheCapacity returns how many bytes the workers that own blocks can cache, as the
// masters last reported it. It sends no request.
func (c *Client) CacheCapacity() int64 { return c.router.Capacity() }

// CountOpen counts a file that was opened for a program: by handing the
// kernel a descriptor (passthrough) or by copying. The masters add the counts
// of all clients up.
func (c *Client) CountOpen(passthrough bool) {
	if passthrough {
		c.reporter.opensPassthrough.Add(1)
	} else {
		c.reporter.opensCopy.Add(1)
	}
}

// CountPassed counts the length of a file that the kernel is to read by itself, for
// Activity: nobody sees those reads.
func (c *Client) CountPassed(length int64) { c.reporter.passedBytes.Add(length) }

// reporter tells the masters about the client.
type reporter struct {
	id        string
	cfg       *Config
	masters   *leader.Masters
	bytesRead func() int64
	log       *slog.Logger

	opensCopy        atomic.Int64
	opensPassthrough atomic.Int64
	passedBytes      atomic.Int64
}

func (r *reporter) counters() *api.Counters {
	return &api.Counters{
		BytesServed: r.bytesRead(),
		OpensCopy:   r.opensCopy.Load(), OpensPassthrough: r.opensPassthrough.Load(),
	}
}

// run tells the masters that the client is there and what it runs, its
// counters while they change, and those once more at the end.
func (r *reporter) run(ctx context.Context) {
	ticker := time.NewTicker(reportEvery)
	defer ticker.Stop()
	began := time.Now()
	var sent [3]int64
	var at time.Time // of the last report; zero: none
	send := func(ctx context.Context, anyway bool) {
		counts := r.counters()
		now := [...]int64{counts.GetOpensCopy(), counts.GetOpensPassthrough(), counts.GetBytesServed()}
		if now == sent && !anyway {
			return
		}
		if err := r.sendReport(ctx, counts, time.Since(began)); err != nil {
			r.log.LogAttrs(ctx, slog.LevelDebug, "report counters", slog.Any("error", err))
			return
		}
		sent, at = now, time.Now()
	}
	for {
		select {
		case <-ticker.C:
			send(ctx, time.Since(at) >= reportAnyway)
		case <-ctx.Done():
			send(context.WithoutCancel(ctx), false)
			return
		}
	}
}

func (r *reporter) sendReport(ctx context.Context, counts *api.Counters, age time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	req := &api.ReportClientRequest{
		ClientId: r.id, Counters: counts, Build: &api.Build{Version: r.cfg.Version},
		PassedBytes: r.passedBytes.Load(), AgeMs: max(age.Milliseconds(), 1),
	}
	if m := r.cfg.Mount; m != nil {
		req.Mount = &api.MountPlace{Host: strings.ToValidUTF8(m.Host, "?"), Point: []byte(m.Point), Path: []byte(m.Path)}
	}
	if g := r.cfg.Gateway; g != nil {
		req.Gateway = &api.Gateway{Host: g.Host, S3: g.S3, Socket: g.Socket, Webhdfs: g.WebHDFS, WebhdfsAdvertised: g.Advertised, HostId: r.cfg.hostID()}
	}
	return r.masters.Call(ctx, "report", "", func(ctx context.Context, cc *grpc.ClientConn) error {
		_, err := api.NewClusterServiceClient(cc).ReportClient(ctx, req)
		return err
	})
}

// moduleVersion returns the version of this module in the program, as the build
// noted it.
func moduleVersion() string {
	version := ""
	if info, ok := debug.ReadBuildInfo(); ok {
		if info.Main.Path == module {
			version = info.Main.Version
		}
		for _, dep := range info.Deps {
			if dep.Path == module {
				version = dep.Version
			}
		}
	}
	if version = strings.Trim(version, "()"); version == "" {
		return "devel"
	}
	return version
}
