package client

import (
	"context"
	"log/slog"
	"runtime/debug"
	"strings"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/feature"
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
		c.opensPassthrough.Add(1)
	} else {
		c.opensCopy.Add(1)
	}
}

// CountPassed counts the length of a file that the kernel is to read by itself, for
// Activity: nobody sees those reads.
func (c *Client) CountPassed(length int64) { c.passedBytes.Add(length) }

func (c *Client) counters() *api.Counters {
	return &api.Counters{
		BytesServed: c.local.BytesRead(),
		OpensCopy:   c.opensCopy.Load(), OpensPassthrough: c.opensPassthrough.Load(),
	}
}

// report tells the masters that the client is there and what it runs, its
// counters while they change, and those once more at the end.
func (c *Client) report(ctx context.Context) {
	ticker := time.NewTicker(reportEvery)
	defer ticker.Stop()
	began := time.Now()
	var sent [3]int64
	var at time.Time // of the last report; zero: none
	send := func(ctx context.Context, anyway bool) {
		counts := c.counters()
		now := [...]int64{counts.GetOpensCopy(), counts.GetOpensPassthrough(), counts.GetBytesServed()}
		if now == sent && !anyway {
			return
		}
		if err := c.sendReport(ctx, counts, time.Since(began)); err != nil {
			c.log.LogAttrs(ctx, slog.LevelDebug, "report counters", slog.Any("error", err))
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

func (c *Client) sendReport(ctx context.Context, counts *api.Counters, age time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	req := &api.ReportClientRequest{
		ClientId: c.id, Counters: counts, Build: &api.Build{Version: c.cfg.Version, Features: feature.Names()},
		PassedBytes: c.passedBytes.Load(), AgeMs: max(age.Milliseconds(), 1),
	}
	if m := c.cfg.Mount; m != nil {
		req.Mount = &api.MountPlace{Host: strings.ToValidUTF8(m.Host, "?"), Point: []byte(m.Point), Path: []byte(m.Path)}
	}
	if g := c.cfg.Gateway; g != nil {
		req.Gateway = &api.Gateway{Host: g.Host, S3: g.S3, Socket: g.Socket}
	}
	return c.masters.Call(ctx, "report", "", func(ctx context.Context, cc *grpc.ClientConn) error {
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
