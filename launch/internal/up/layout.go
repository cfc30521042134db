package up

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/launch/internal/supervisor"
)

// The roles that `up` runs as processes of their own.
const (
	RoleMaster = "master"
	RoleWorker = "worker"
)

const (
	// portStride is the distance between the ports of consecutive instances of a role.
	portStride = 100
	// lockPoll is how often the lock of an instance is tried.
	lockPoll = 25 * time.Millisecond
)

// PortError is an address whose port is not a number, so that the ports of further
// instances cannot be derived from it.
type PortError struct {
	Address string
	Err     error
}

func (e *PortError) Error() string { return "the port of " + e.Address + ": " + e.Err.Error() }
func (e *PortError) Unwrap() error { return e.Err }

// Instance is a master or worker that runs as a process of its own.
type Instance struct {
	// Name is the role and a number: "worker-1".
	Name string `json:"name"`
	Role string `json:"role"`
	// Addresses are where it listens, by their names in addresses.json. They never
	// change, because the masters know each other by them.
	Addresses map[string]string `json:"addresses"`
}

// Layout is the content of instances.json: the instances of a data directory.
type Layout struct {
	Instances []Instance `json:"instances"`
}

func layoutFile(dataDir string) string { return filepath.Join(dataDir, "instances.json") }

// readLayout returns an empty layout where there is none.
func readLayout(dataDir string) (l Layout, err error) {
	name := layoutFile(dataDir)
	b, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return l, nil
	}
	if err != nil {
		return l, errs.Wrap(err, "read", name)
	}
	if err := json.Unmarshal(b, &l); err != nil {
		return l, errs.E(errs.Corrupt, "read", name, err)
	}
	return l, nil
}

// Write records the layout in a data directory.
func (l Layout) Write(dataDir string) error {
	b, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return errs.Wrap(err, "encode instances of", dataDir)
	}
	return daemon.WriteFile(layoutFile(dataDir), append(b, '\n'), 0o600)
}

// Of returns the instances of a role, in the order of their numbers.
func (l Layout) Of(role string) []Instance {
	return slices.DeleteFunc(slices.Clone(l.Instances), func(i Instance) bool { return i.Role != role })
}

// Masters returns the masters' gRPC addresses.
func (l Layout) Masters() []string {
	var list []string
	for _, m := range l.Of(RoleMaster) {
		list = append(list, m.Addresses["grpc"])
	}
	return list
}

// planInstances merges the requested instances with those of the last start.
func (p *Plan) planInstances() error {
	previous, err := readLayout(p.DataDir)
	if err != nil {
		return err
	}
	masters, workers := len(previous.Of(RoleMaster)), len(previous.Of(RoleWorker))
	if p.Masters == 0 && p.Workers == 0 && masters == 0 {
		return nil
	}
	switch {
	case masters == 0:
		masters, workers = 1, 1
		if _, err := os.Stat(p.Dir(RoleMaster)); err == nil {
			return errs.E(errs.Exists, "use data directory", p.DataDir, errors.New("it belongs to a master and a worker in one process")).
				WithHint("leave --num-masters and --num-workers out, or choose another with --data-dir")
		}
	case p.Masters != 0 && p.Masters != masters:
		return errs.E(errs.Exists, "use data directory", p.DataDir, fmt.Errorf("it has %d masters, not %d", masters, p.Masters)).
			WithHint("leave --num-masters out, or choose another with --data-dir")
	case p.Workers != 0 && p.Workers < workers:
		return errs.E(errs.Exists, "use data directory", p.DataDir, fmt.Errorf("it has %d workers, not %d", workers, p.Workers)).
			WithHint("give at least as many")
	}
	if p.Masters > 0 {
		masters = p.Masters
	}
	workers = max(workers, p.Workers)
	p.Layout = Layout{}
	for _, r := range []struct {
		role    string
		n       int
		listens map[string]string
	}{
		{RoleMaster, masters, p.MasterListen},
		{RoleWorker, workers, p.WorkerListen},
	} {
		for i := range r.n {
			in, err := newInstance(r.role, i, r.listens)
			if err != nil {
				return err
			}
			if err := in.keepAddresses(previous); err != nil {
				return err
			}
			p.Layout.Instances = append(p.Layout.Instances, in)
		}
	}
	return nil
}

// newInstance returns instance number of a role, with its ports shifted by portStride for each.
func newInstance(role string, number int, listens map[string]string) (Instance, error) {
	in := Instance{Name: fmt.Sprintf("%s-%d", role, number), Role: role, Addresses: map[string]string{}}
	for name, address := range listens {
		host, text, err := net.SplitHostPort(address)
		if err != nil {
			return in, err
		}
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil {
			return in, &PortError{address, err}
		}
		if port != 0 {
			port += uint64(number * portStride)
		}
		in.Addresses[name] = net.JoinHostPort(host, strconv.FormatUint(port, 10))
	}
	return in, nil
}

// keepAddresses takes over the addresses of an earlier start.
func (in *Instance) keepAddresses(previous Layout) error {
	i := slices.IndexFunc(previous.Instances, func(k Instance) bool { return k.Name == in.Name })
	if i < 0 {
		return nil
	}
	for name, was := range previous.Instances[i].Addresses {
		now := in.Addresses[name]
		if _, port, err := net.SplitHostPort(now); err == nil && port != "0" && now != was {
			return errs.E(errs.Exists, "use "+in.Name, was, fmt.Errorf("it has listened there since its first start, not on %s", now)).
				WithHint("the addresses of instances cannot change: give the same ones, none, or --random-ports")
		}
		in.Addresses[name] = was
	}
	return nil
}

// Reserve takes and releases every port and directory lock of every instance, so that a
// conflict is found before anything starts. It fills in the ports that the system chose.
func (l Layout) Reserve(ctx context.Context, dataDir string) (err error) {
	var open []func() error
	defer func() {
		for _, c := range open {
			err = errors.Join(err, c())
		}
	}()
	for _, in := range l.Instances {
		dir := filepath.Join(dataDir, in.Name)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return errs.Wrap(err, "make data directory", dir)
		}
		lock, err := lockInstanceDir(ctx, dir)
		if err != nil {
			return err
		}
		open = append(open, lock.Close)
		for _, name := range slices.Sorted(maps.Keys(in.Addresses)) {
			listener, err := daemon.Listen(ctx, daemon.Endpoint{
				What: "the " + name + " service of " + in.Name, Network: "tcp", Address: in.Addresses[name],
				Setting: "the port flags (instance n adds " + strconv.Itoa(portStride) + "·n to each) or --random-ports",
			})
			if err != nil {
				return err
			}
			open = append(open, func() error { return daemon.Release(ctx, listener) })
			in.Addresses[name] = listener.Addr().String()
		}
	}
	return nil
}

// lockInstanceDir waits for the lock of an instance's directory. The caller holds the lock of
// `up`, so any holder is left over from an `up` that was killed, and is shutting down.
func lockInstanceDir(ctx context.Context, dir string) (*daemon.Lock, error) {
	ctx, cancel := context.WithTimeout(ctx, supervisor.StopTimeout)
	defer cancel()
	for {
		lock, err := daemon.LockDir(dir, "--data-dir")
		if !errors.Is(err, errs.Busy) || wait.For(ctx, lockPoll) != nil {
			return lock, err
		}
	}
}
