package health

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/internal/text"
)

// Patience is the timeout of each network call of a check.
const Patience = 3 * time.Second

// workersAtOnce is how many workers are checked at a time.
const workersAtOnce = 32

// ErrNotServing is why a cluster that answers does not serve reads.
var ErrNotServing = errors.New("there is no leader, or no live worker that knows the under-stores")

// Founder is a bootstrap master from the configuration, with its Raft address.
type Founder struct{ ID, Raft string }

// Cluster says what is to be checked.
type Cluster struct {
	// Client says how the masters are reached.
	Client   client.Config
	Founders []Founder
	// MasterHTTP is this host's master.http_listen. The same port is tried on the hosts
	// of the masters, to compare their clocks.
	MasterHTTP string
	// LocalGRPC and LocalHTTP are the addresses of a master on this host, if one is known.
	LocalGRPC, LocalHTTP string
	// Probe has masters and workers send requests to each under-store. Without it, what
	// they have lately found by themselves is reported.
	Probe bool
}

// checker is one run of the checks.
type checker struct {
	Cluster
	Findings
}

// Check asks the masters for the state of the cluster, and then probes whether this host reaches
// each of its processes. The status is nil if no master answered.
func (c Cluster) Check(ctx context.Context) (Findings, *client.Status) {
	const check = "cluster"
	e := &checker{Cluster: c}
	st, err := e.status(ctx, c.Client.Masters)
	switch {
	case errs.KindOf(err) == errs.Permission:
		e.Problem(check, fmt.Sprintf("masters %v: %v", c.Client.Masters, err), "have its owner admit this user, or "+CredentialsAdvice)
		return e.Findings, nil
	case err != nil:
		e.Problem(check, fmt.Sprintf("masters %v: %v", c.Client.Masters, err),
			"start a master, or say where they are with --masters; from another host they must listen on more than loopback")
		e.checkRaftPorts(ctx)
		return e.Findings, nil
	case st.Leader == "":
		e.Problem(check, "there is no leader", "start the masters that are down: more than half of them must run")
		e.checkRaftPorts(ctx)
	case !st.Serving:
		e.Problem(check, ErrNotServing.Error(), "start a worker; bind an under-store with ufs add")
	default:
		e.OK(check, "%s serves reads, its leader is %s", st.ClusterID, st.Leader)
	}
	e.checkVersions(st)
	e.checkMembersSecurity(st.Security)
	for _, m := range st.Masters {
		e.checkMaster(ctx, m)
	}
	e.checkWorkers(ctx, st.Workers)
	e.checkRecovery(ctx, st)
	leader := e.leaderStatus(ctx, st)
	e.Findings = slices.Concat(e.Findings, imageFaults(leader), masterFaults(leader))
	e.checkNative(leader)
	e.reportLeftOut(leader.LeftOut)
	if c.Probe {
		e.checkUnderStores(ctx, st, leader.UFSTroubles)
	} else {
		e.reportUnderStores(st, leader.UFSTroubles, reported)
	}
	return e.Findings, st
}

// checkWorkers checks several at a time, since each that is cut off takes seconds.
func (e *checker) checkWorkers(ctx context.Context, workers []client.WorkerStatus) {
	var g errgroup.Group
	g.SetLimit(workersAtOnce)
	found := make([]Findings, len(workers))
	for i, w := range workers {
		g.Go(func() error {
			one := checker{Cluster: e.Cluster}
			one.checkWorker(ctx, w)
			found[i] = one.Findings
			return nil
		})
	}
	_ = g.Wait() // none fails
	e.Findings = append(e.Findings, slices.Concat(found...)...)
}

func (e *checker) dial(ctx context.Context, masters ...string) (*client.Client, error) {
	cfg := e.Client
	cfg.Masters, cfg.RetryFor, cfg.Passive = masters, size.Duration(Patience), true
	return client.Dial(ctx, cfg, slog.New(slog.DiscardHandler), nil)
}

func (e *checker) status(ctx context.Context, masters []string) (*client.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*Patience)
	defer cancel()
	c, err := e.dial(ctx, masters...)
	if err != nil {
		return nil, err
	}
	st, err := c.Status(ctx)
	return st, errors.Join(err, c.Close())
}

// leaderStatus returns the leader's status, which lists the under-stores. It falls back on st if
// the leader does not answer.
func (e *checker) leaderStatus(ctx context.Context, st *client.Status) *client.Status {
	for _, m := range st.Masters {
		if m.ID != st.Leader || len(st.Masters) == 1 {
			continue
		}
		if own, err := e.status(ctx, []string{m.Address}); err == nil {
			return own
		}
	}
	return st
}

// checkRaftPorts probes the Raft ports of the bootstrap masters. A closed port may be why there
// is no leader.
func (e *checker) checkRaftPorts(ctx context.Context) {
	for _, v := range e.Founders {
		check := "Raft of master " + v.ID
		if err := Reach(ctx, "tcp", v.Raft); err != nil {
			e.Problem(check, err.Error(), "start it, or open that port to this host: masters must reach each other's Raft ports")
		} else {
			e.OK(check, "it answers at %s", v.Raft)
		}
	}
}

func (e *checker) checkMaster(ctx context.Context, m client.MasterStatus) {
	check := "master " + m.ID
	if m.Address == "" {
		e.Problem(check, "it has not announced its address", "start it, and let the masters' hosts through to each other's ports")
		return
	}
	if err := Reach(ctx, "tcp", m.Address); err != nil {
		e.Problem(check, err.Error(), "start it, or let this host through to it")
		return
	}
	e.OK(check, "%s, at %s", m.State, m.Address)
	http := e.LocalHTTP
	if http == "" || e.LocalGRPC != m.Address {
		host, _, err := net.SplitHostPort(m.Address)
		_, port, portErr := net.SplitHostPort(e.MasterHTTP)
		if err != nil || portErr != nil || port == "0" {
			return
		}
		http = net.JoinHostPort(host, port)
	}
	e.checkClock(ctx, "clock of master "+m.ID, http)
}

func (e *checker) checkWorker(ctx context.Context, w client.WorkerStatus) {
	check := "worker " + w.ID
	switch w.State {
	case "live", "draining":
	default:
		e.Problem(check, fmt.Sprintf("%s, at %s", w.State, w.Address), "start it; if it is gone for good: millrace workers forget "+w.ID)
		return
	}
	if err := Reach(ctx, "tcp", w.DataAddress); err != nil {
		e.Problem(check, fmt.Sprintf("%s, but this host does not reach its data plane: %v", w.State, err), "let this host through to that port, or have the worker listen on more than loopback")
		return
	}
	e.OK(check, "%s, at %s", w.State, w.DataAddress)
	for _, t := range w.Tiers {
		what := fmt.Sprintf("%s of %s used, %s held by readers of dropped files", text.Size(t.UsedBytes), text.Size(t.CapacityBytes), text.Size(t.HeldBytes))
		if t.State == "ok" {
			e.OK(check+" "+t.Dir, "%s", what)
		} else {
			e.Problem(check+" "+t.Dir, "the directory is "+t.State, "see the worker's log for the cause; replace the disk")
		}
	}
	e.checkClock(ctx, "clock of worker "+w.ID, w.HTTPAddress)
}

// Reach connects and hangs up.
func Reach(ctx context.Context, network, address string) error {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return err
	}
	return conn.Close()
}
