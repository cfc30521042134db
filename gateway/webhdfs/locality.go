package webhdfs

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/gateway/internal/httpd"
	"millrace/internal/access"
	"millrace/internal/errs"
)

const (
	// maxHosts bounds the hosts that are named for a block, and those whose gateways are tried.
	maxHosts = 3
	// probeTimeout bounds the connection to another gateway.
	probeTimeout = 300 * time.Millisecond
)

// locality knows which hosts have the bytes of a file cached.
type locality struct {
	client *client.Client
	hosts  *access.Cache[struct{}, map[string]client.WorkerHost]
}

func newLocality(c *client.Client) *locality {
	return &locality{c, access.NewCache(func(ctx context.Context, _ struct{}) (map[string]client.WorkerHost, error) { return c.WorkerHosts(ctx) })}
}

// cached is where the blocks of one file are.
type cached struct {
	file   *client.Entry
	blocks []client.BlockLocation // by their index
	hosts  map[string]client.WorkerHost
}

func (l *locality) locate(ctx context.Context, p string) (c cached, err error) {
	if c.file, c.blocks, err = l.client.Locate(ctx, p); err == nil && c.file.Dir {
		err = errs.E(errs.IsDir, "locate", p, nil)
	}
	if err == nil {
		c.hosts, err = l.hosts.Get(ctx, struct{}{})
	}
	return c, asLookup(err)
}

// holders returns the hosts that have some of a part of the file, those with the most first.
func (c cached) holders(part block.Extent) []client.WorkerHost {
	bytes, hosts := make(map[string]int64), make(map[string]client.WorkerHost)
	size := c.file.BlockSize
	first, _ := slices.BinarySearchFunc(c.blocks, part.Offset, func(b client.BlockLocation, off int64) int { return cmp.Compare(int64(b.Index), off/size) })
	for _, b := range c.blocks[first:] {
		shared := part.Intersect(block.Extent{Offset: int64(b.Index) * size, Length: size})
		if shared.IsEmpty() {
			break
		}
		for _, id := range b.Workers {
			if h, ok := c.hosts[id]; ok {
				hosts[h.Name] = h
				bytes[h.Name] += min(b.CachedBytes, shared.Length)
			}
		}
	}
	return slices.SortedFunc(maps.Values(hosts), func(a, b client.WorkerHost) int {
		return cmp.Or(cmp.Compare(bytes[b.Name], bytes[a.Name]), cmp.Compare(a.Name, b.Name))
	})
}

// gatewayFor returns the address of the gateway that is to send a part of the request's file. Any
// can, so this one does if anything fails.
//
// Hadoop's first request has no offset. So a caller whose own host has any of the part stays there:
// its task was scheduled for that.
func (l *locality) gatewayFor(ctx context.Context, c *call, part block.Extent) string {
	hosts, _ := l.hosts.Get(ctx, struct{}{})
	if c.who.onlyHere || !slices.ContainsFunc(slices.Collect(maps.Values(hosts)), func(h client.WorkerHost) bool { return !h.Here && len(h.WebHDFS) > 0 }) {
		return c.r.Host
	}
	where, err := l.locate(ctx, c.path)
	if err != nil {
		return c.r.Host
	}
	holders := slices.DeleteFunc(where.holders(part), func(h client.WorkerHost) bool { return !h.Here && len(h.WebHDFS) == 0 })
	from, _, _ := net.SplitHostPort(c.r.RemoteAddr)
	local := httpd.UserOf(ctx).Name != ""
	if own := slices.IndexFunc(holders, func(h client.WorkerHost) bool { return local && h.Here || !local && h.Name == from }); own > 0 {
		holders[0], holders[own] = holders[own], holders[0]
	}
	excluded := strings.Split(c.query.Get("excludedatanodes"), ",")
	for _, h := range holders[:min(len(holders), maxHosts)] {
		if h.Here {
			break
		}
		if i := slices.IndexFunc(h.WebHDFS, func(at string) bool { return !slices.Contains(excluded, at) && listens(ctx, at) }); i >= 0 {
			return h.WebHDFS[i]
		}
	}
	return c.r.Host
}

// listens is needed since the masters name a gateway for some time after its end, and Hadoop's client
// does not try another.
func listens(ctx context.Context, address string) bool {
	conn, err := (&net.Dialer{Timeout: probeTimeout}).DialContext(ctx, "tcp", address)
	return err == nil && conn.Close() == nil
}
