// Package leader sends the calls of a client to the master that leads. It owns the gRPC
// connections to the masters, finds the leader, follows redirects, retries, and leaves a
// master that has fallen silent.
//
// Invariants:
//   - A call is repeated only if that is harmless (Always), or if the master certainly did
//     not carry it out.
//   - A call waits for a leader that is slow, but not for one that is silent: it ends when
//     its context does, or when Config.RetryFor has passed without a leader, unless it is outage.Hard.
//   - SeenIndex never decreases.
package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"millrace/internal/errs"
	"millrace/internal/longcall"
	"millrace/internal/outage"
	"millrace/internal/retry"
	"millrace/internal/rpcconn"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
)

const (
	// maxHops is how many redirects a call follows in a row before it pauses.
	maxHops = 4
	// maxMasters bounds the addresses that are remembered.
	maxMasters = 32
	// maxLeaderPause bounds the wait between two attempts to find a leader, and
	// how long the masters have to say who leads: an election takes a second or
	// two.
	maxLeaderPause = 200 * time.Millisecond
)

var errUnanswered = errors.New("no master could answer")

// Config says where the masters are, and how long to wait for them.
type Config struct {
	Addresses []string // at least one
	Security  security.Transport
	// CallTimeout bounds each attempt of Call.
	CallTimeout time.Duration
	// Silence is how long a master may be silent before the others are asked who leads.
	Silence time.Duration
	// RetryFor is how long a call is repeated while no leader answers it.
	RetryFor time.Duration
}

// Func is one attempt of a call. Its context ends when it returns.
type Func func(context.Context, *grpc.ClientConn) error

// Masters holds the connections to the masters, and knows which of them leads. It is safe
// for concurrent use.
type Masters struct {
	cfg  Config
	seen atomic.Uint64

	mu     sync.Mutex
	conns  map[string]*grpc.ClientConn
	addrs  []string      // the configured ones, then those learned from redirects
	next   int           // of addrs, to be tried when no leader is known
	leader string        // the one that answered last, or was redirected to
	search chan struct{} // closed when the current search for the leader ends
	closed bool
}

// New returns the masters of cfg. It connects to none yet.
func New(cfg Config) *Masters {
	return &Masters{cfg: cfg, conns: make(map[string]*grpc.ClientConn), addrs: slices.Clone(cfg.Addresses)}
}

// Close closes all connections. Later calls fail.
func (m *Masters) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	var list []error
	for _, cc := range m.conns {
		list = append(list, cc.Close())
	}
	clear(m.conns)
	return errors.Join(list...)
}

// pick returns the connection to the presumed leader.
func (m *Masters) pick() (string, *grpc.ClientConn, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	addr := m.leader
	if addr == "" {
		addr = m.addrs[m.next%len(m.addrs)]
	}
	cc, err := m.conn(addr)
	return addr, cc, err
}

// areMost reports whether so many masters are a majority of those that are known.
func (m *Masters) areMost(n int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return 2*n > len(m.addrs)
}

// conn returns the connection to a master. The lock is held.
func (m *Masters) conn(addr string) (*grpc.ClientConn, error) {
	if m.closed {
		return nil, errs.E(errs.Canceled, "", "", errors.New("the client is closed"))
	}
	if cc := m.conns[addr]; cc != nil {
		return cc, nil
	}
	cc, err := rpcconn.Dial(addr, m.cfg.Security)
	if err != nil {
		return nil, err
	}
	m.conns[addr] = cc
	return cc, nil
}

// known returns the presumed leader; "" if there is none.
func (m *Masters) known() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leader
}

// After returns the address of the master that comes after addr; the first one for "".
func (m *Masters) After(addr string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.addrs[(slices.Index(m.addrs, addr)+1)%len(m.addrs)]
}

// answered remembers who leads.
func (m *Masters) answered(addr string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leader = addr
}

// failed makes the next pick try another master.
func (m *Masters) failed(addr string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.leader == addr {
		m.leader = ""
	}
	if i := slices.Index(m.addrs, addr); i >= 0 && i == m.next%len(m.addrs) {
		m.next = i + 1
	}
}

// moved follows a redirect. It reports whether the next pick is worth trying at once.
func (m *Masters) moved(from, leader string) bool {
	if leader == "" || leader == from {
		m.failed(from)
		return false
	}
	m.learn(leader)
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Contains(m.addrs, leader) {
		return false
	}
	m.leader = leader
	return true
}

// learn adds the address of a master, and reports whether it is a new one.
func (m *Masters) learn(addr string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if slices.Contains(m.addrs, addr) || len(m.addrs) >= maxMasters {
		return false
	}
	m.addrs = append(m.addrs, addr)
	return true
}

// SeenIndex returns the highest Raft index that any answer has had. Requests carry it, so
// that the leader does not answer from an older state.
func (m *Masters) SeenIndex() uint64 { return m.seen.Load() }

// SawIndex records the applied index of an answer.
func (m *Masters) SawIndex(index uint64) {
	for {
		old := m.seen.Load()
		if index <= old || m.seen.CompareAndSwap(old, index) {
			return
		}
	}
}

// At runs f once against the master at addr, whether it leads or not.
func (m *Masters) At(ctx context.Context, addr string, f Func) error {
	m.mu.Lock()
	cc, err := m.conn(addr)
	m.mu.Unlock()
	if err == nil {
		err = f(ctx, cc)
	}
	return errs.Wrap(err, "ask master", addr)
}

// Repeat says when a call may be sent again.
type Repeat int

const (
	// Always is for a call that changes nothing, or has an idempotency key.
	Always Repeat = iota
	// IfRefused repeats a call only if the master certainly did not carry it out.
	IfRefused
)

// Call is Retry for a call that may always be repeated. Each attempt gets
// Config.CallTimeout, and the error names op and path.
func (m *Masters) Call(ctx context.Context, op, path string, f Func) error {
	return m.CallFor(ctx, m.cfg.CallTimeout, op, path, f)
}

// Ask is Call for one method of a service, with the constructor of that service's client.
func Ask[Service, Request, Reply any](ctx context.Context, m *Masters, op string, service func(grpc.ClientConnInterface) Service,
	method func(Service, context.Context, Request, ...grpc.CallOption) (Reply, error), r Request,
) (reply Reply, err error) {
	err = m.Call(ctx, op, "", func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		reply, err = method(service(cc), ctx, r)
		return err
	})
	return reply, err
}

// CallFor is Call with another timeout for each attempt.
func (m *Masters) CallFor(ctx context.Context, each time.Duration, op, path string, f Func) error {
	err := m.Retry(ctx, Always, func(ctx context.Context, cc *grpc.ClientConn) error {
		ctx, cancel := context.WithTimeout(ctx, each)
		defer cancel()
		return f(ctx, cc)
	})
	return errs.WrapOnce(err, op, path)
}

// CallLong is Call for work that grows with the data: an attempt ends only when it has made no
// progress for the timeout.
func (m *Masters) CallLong(ctx context.Context, timeout time.Duration, op, path string, f func(context.Context, grpc.ClientConnInterface) error) error {
	err := m.Retry(ctx, Always, func(ctx context.Context, cc *grpc.ClientConn) error { return f(ctx, longcall.Conn(cc, timeout)) })
	return errs.WrapOnce(err, op, path)
}

// Retry runs f against the leader, and repeats it as far as how allows, until it
// succeeds, fails for good, or Config.RetryFor has passed.
func (m *Masters) Retry(ctx context.Context, how Repeat, f Func) error {
	for {
		if err := m.retry(ctx, how, f); !errors.Is(err, errUnanswered) || !outage.Waits(ctx, err) {
			return err
		}
	}
}

func (m *Masters) retry(ctx context.Context, how Repeat, f Func) error {
	budget, cancel := context.WithTimeout(ctx, m.cfg.RetryFor)
	defer cancel()
	if how != Always && m.known() == "" {
		m.find(budget) // an unreachable master would fail the call
	}
	p := retry.Backoff{Max: maxLeaderPause}
	var ufsErr error // an under-store failure that the leader reported
	incompatible := map[string]bool{}
	for hops := 0; ; {
		addr, cc, err := m.pick()
		if err != nil {
			return err
		}
		if err = m.attempt(ctx, budget, how, addr, cc, f); err == nil {
			m.answered(addr)
			return nil
		}
		if ctx.Err() != nil {
			return errs.E(errs.KindOf(ctx.Err()), "", "", err)
		}
		switch errs.KindOf(err) {
		case errs.NotLeader:
			if m.redirected(addr, err) && hops < maxHops {
				hops++
				continue
			}
			hops = 0
		case errs.Unavailable, errs.Timeout:
			end := err
			if _, outside := errors.AsType[*rpcerr.Outside](err); outside {
				ufsErr = err
			} else {
				m.failed(addr)
				end = fmt.Errorf("master %s: %w", addr, err)
			}
			if how != Always {
				return end
			}
		case errs.Incompatible:
			m.failed(addr)
			incompatible[addr] = true
			if m.areMost(len(incompatible)) { // else the others may have a leader
				return fmt.Errorf("master %s: %w", addr, err)
			}
		default:
			m.answered(addr) // it leads, or it would not have looked
			return err
		}
		if !p.Wait(budget, nil) {
			return m.unanswered(ctx, addr, err, ufsErr)
		}
		m.find(budget)
	}
}

// redirected takes the answer of a master that does not lead, and reports whether it has named another one.
func (m *Masters) redirected(addr string, answer error) bool {
	if nl, ok := errors.AsType[*rpcerr.NotLeader](answer); ok && m.moved(addr, nl.Leader) {
		return true
	}
	m.failed(addr)
	return false
}

// unanswered is the error of a call that has run out of time. last came from the master
// at addr; a failure of the under-store, if there was one, explains more.
func (m *Masters) unanswered(ctx context.Context, addr string, last, ufsErr error) error {
	switch {
	case ctx.Err() != nil:
		return errs.E(errs.KindOf(ctx.Err()), "", "", last)
	case ufsErr != nil && (errors.Is(last, ufsErr) || !outage.IsHard(ctx)):
		return ufsErr
	default:
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("%w within %v; %s said: %w", errUnanswered, m.cfg.RetryFor, addr, last))
	}
}
