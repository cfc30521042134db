package members

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/errs"
)

// clientTimeout is the silence after which a client counts as gone. Clients report every 10 s.
const clientTimeout = 30 * time.Second

// Client is the last report of a mount, gateway or program with the SDK. It is immutable.
type Client struct {
	Heard    time.Time
	Host     string // from which it came
	Counters *api.Counters
	Build    *api.Build
	Gateway  *api.Gateway // nil: it is none

	ID      string
	Mount   *api.MountPlace // nil: it is none
	passed  int64           // the lengths of the files that it opened by passthrough
	counted int64           // what the activity has of its served bytes
}

// Clients returns the mounts and SDK processes that are there.
func (m *Table) Clients() []*Client {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []*Client
	for _, c := range m.clients {
		if m.now().Sub(c.Heard) <= clientTimeout {
			all = append(all, c)
		}
	}
	return all
}

// Gateways returns the gateways that are there, ordered by host and socket.
func (m *Table) Gateways() []*api.Gateway {
	var all []*api.Gateway
	for _, c := range m.Clients() {
		if g := c.Gateway; g != nil {
			all = append(all, &api.Gateway{
				Host: cmp.Or(g.GetHost(), c.Host), S3: g.GetS3(), Webhdfs: g.GetWebhdfs(), Socket: g.GetSocket(), Version: c.Build.GetVersion(),
			})
		}
	}
	slices.SortFunc(all, func(a, b *api.Gateway) int {
		return cmp.Or(cmp.Compare(a.GetHost(), b.GetHost()), cmp.Compare(a.GetSocket(), b.GetSocket()))
	})
	return all
}

// checkGateway refuses what no gateway says, since it is kept.
func checkGateway(id string, g *api.Gateway) error {
	for _, text := range []string{g.GetHost(), g.GetS3(), g.GetSocket(), g.GetWebhdfs(), g.GetWebhdfsAdvertised(), g.GetHostId()} {
		if len(text) > convert.MaxIDLength {
			return errs.E(errs.Invalid, "report client", id, fmt.Errorf("a gateway with a name of %d bytes, at most %d are allowed", len(text), convert.MaxIDLength))
		}
	}
	return nil
}

// ReportClient takes the counters of a client in. Above the bound the client
// that was not heard of for longest is forgotten.
func (m *Table) ReportClient(host string, r *api.ReportClientRequest) error {
	if id := r.GetClientId(); id == "" || len(id) > convert.MaxIDLength {
		return errs.E(errs.Invalid, "report client", "", fmt.Errorf("client ID of %d bytes, want 1 to %d", len(id), convert.MaxIDLength))
	}
	if err := convert.CheckBuild("report client", r.GetClientId(), r.GetBuild()); err != nil {
		return err
	}
	if err := checkGateway(r.GetClientId(), r.GetGateway()); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.clients[r.GetClientId()]; !ok && len(m.clients) >= m.cfg.MaxClients {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(m.clients)), func(a, b string) int {
			return m.clients[a].Heard.Compare(m.clients[b].Heard)
		})
		delete(m.clients, oldest)
	}
	m.clients[r.GetClientId()] = &Client{
		Heard: m.now(), Host: host, Counters: r.GetCounters(), Build: r.GetBuild(), Gateway: r.GetGateway(),
		ID: r.GetClientId(), Mount: r.GetMount(), passed: r.GetPassedBytes(), counted: m.countClient(r),
	}
	return nil
}
