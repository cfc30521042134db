package security

import (
	"crypto/x509"
	"maps"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// maxPlain bounds the hosts that are reported for using plaintext.
	maxPlain = 100
	// plainReloads is for how many of Config.ReloadInterval such a host is remembered.
	plainReloads = 6
)

// tracked is what a connection was trusted for.
type tracked struct {
	by        *material           // nil: security was off
	chain     []*x509.Certificate // of the peer
	plainFrom string              // the peer's address, if it has connected without TLS
	refused   bool
	since     time.Time
}

// holds reports whether a connection may stay, now that the files are m. A refused peer gets
// time to read why, and must then reconnect: its files, or ours, may have changed.
func (c *tracked) holds(m *material) bool {
	switch {
	case c.by == nil:
		return m == nil
	case c.refused:
		return time.Since(c.since) < handshakeTimeout
	case m.self != c.by.self:
		return false
	case len(c.chain) == 0, m == c.by && time.Now().Before(firstEnd(c.chain)):
		return true
	}
	_, err := m.verify(c.chain, AnyRole)
	c.by = m
	return err == nil
}

// registry knows the open connections of a Transport. It holds the sockets themselves,
// which others use and close unwrapped, so that sendfile goes on working.
type registry struct {
	mu     sync.Mutex
	conns  map[*net.TCPConn]*tracked
	pruned int                  // how many were open when the closed ones were last dropped
	plain  map[string]time.Time // when a host last used plaintext
}

func (r *registry) add(c *net.TCPConn, t tracked) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.conns == nil {
		r.conns = make(map[*net.TCPConn]*tracked)
	}
	if len(r.conns) > 2*r.pruned+64 {
		r.prune()
	}
	t.since = time.Now()
	r.conns[c] = &t
}

// prune drops the connections that were closed. The lock is held.
func (r *registry) prune() {
	maps.DeleteFunc(r.conns, func(c *net.TCPConn, _ *tracked) bool {
		raw, err := c.SyscallConn()
		return err != nil || raw.Control(func(uintptr) {}) != nil
	})
	r.pruned = len(r.conns)
}

// review closes the connections that m no longer allows.
func (r *registry) review(m *material) {
	var over []*net.TCPConn
	r.mu.Lock()
	r.prune()
	for c, t := range r.conns {
		if !t.holds(m) {
			over = append(over, c)
		}
	}
	r.mu.Unlock()
	for _, c := range over {
		_ = c.Close() // its user finds out, and connects again
	}
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

// NotePlain remembers a caller for Plain, unless it speaks TLS or was refused.
func (t Transport) NotePlain(c Caller) {
	if c.TLS || c.Refused != nil || t.Mode() != Permissive {
		return
	}
	r, host := &t.s.conns, hostOf(c.From)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.plain == nil {
		r.plain = make(map[string]time.Time)
	}
	if _, known := r.plain[host]; known || len(r.plain) < maxPlain {
		r.plain[host] = time.Now()
	}
}

// Plain returns the hosts that are served without TLS, or were a short while ago, since
// security is permissive. They would be refused if it were required.
func (t Transport) Plain() []string {
	if t.Mode() != Permissive {
		return nil
	}
	r := &t.s.conns
	r.mu.Lock()
	defer r.mu.Unlock()
	r.prune()
	maps.DeleteFunc(r.plain, func(_ string, last time.Time) bool {
		return time.Since(last) > plainReloads*t.s.cfg.ReloadInterval.Std()
	})
	hosts := slices.Collect(maps.Keys(r.plain))
	for _, c := range r.conns {
		if c.plainFrom != "" && !c.refused {
			hosts = append(hosts, hostOf(c.plainFrom))
		}
	}
	slices.Sort(hosts)
	hosts = slices.Compact(hosts)
	return hosts[:min(len(hosts), maxPlain)]
}
