package system

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"millrace/bench/rig"
	"millrace/internal/testenv"
	"millrace/test/hosts"
	"millrace/test/relay"
)

// Machine is what all sites of a run have in common.
type Machine struct {
	Dir      string     // on the disk to measure
	Memory   string     // on a tmpfs
	HostLink hosts.Link // of every host of a layout
	Env      []string   // further settings of Millrace
}

// Needs are what a workload asks of its site, and of every system there.
type Needs struct {
	Server Server
	Link   relay.Link    // to the bucket
	Stored []rig.Dataset // what the bucket has at first

	Writes  int64         // about how many bytes are written; 0: the system may be read-only
	Readers int           // how many hosts read, if more than one
	NoMount bool          // Millrace is used by its SDK, its commands or its gateway
	Gateway bool          // the first reader has one
	TTL     time.Duration // of Millrace's metadata; 0: the default
}

// Far is the link to a distant bucket.
func Far() relay.Link { return relay.Link{Latency: relay.Latency, Rate: relay.Rate} }

func (n Needs) readers() int { return max(n.Readers, 1) }

// bytes returns the size of all data.
func (n Needs) bytes() int64 {
	sum := n.Writes
	for _, d := range n.Stored {
		sum += d.Bytes()
	}
	return sum
}

// Site is a bucket and a network of hosts. A process has one at a time.
type Site struct {
	Machine
	Needs
	cleanup

	Bucket *Bucket

	dir     string
	network *hosts.Network // nil unless this program has namespaces of its own
	hosts   map[string]hosts.Place
	redis   *redis // of JuiceFS, once that has the stored files
}

// Open starts a site and fills its bucket.
func Open(ctx context.Context, m Machine, n Needs) (_ *Site, err error) {
	s := &Site{Machine: m, Needs: n, hosts: map[string]hosts.Place{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()
	if s.dir, err = s.tempDir(m.Dir); err != nil {
		return nil, err
	}
	if hosts.Inside() {
		if s.network, err = hosts.New(ctx, s.dir); err != nil {
			return nil, err
		}
		s.Defer(s.network.Close)
	}
	if s.Bucket, err = s.NewBucket(ctx, n.Stored...); err != nil {
		return nil, err
	}
	s.Defer(s.Bucket.Close)
	return s, nil
}

// host returns the host of that name, which is made at the first call.
func (s *Site) host(ctx context.Context, name string) (hosts.Place, error) {
	if s.network == nil {
		return hosts.Place{}, fmt.Errorf("several hosts need network namespaces: %w", testenv.Namespaces.Missing()) //nolint:contextcheck // it does not wait
	}
	if _, ok := s.hosts[name]; !ok {
		if err := s.network.AddLinked(ctx, name, s.HostLink); err != nil {
			return hosts.Place{}, err
		}
		s.hosts[name] = s.network.NetworkPlace(name)
	}
	return s.hosts[name], nil
}

// OnHostOf calls f in the network of the host that has an address, IP:PORT. The sockets that f makes stay there.
func (s *Site) OnHostOf(address string, f func(ip string) error) error {
	ip, _, _ := net.SplitHostPort(address)
	for name, place := range s.hosts {
		if place.Address == ip {
			return s.network.Do(name, func() error { return f(ip) })
		}
	}
	return f(ip)
}

// copyStored writes the stored data sets as files below root.
func (s *Site) copyStored(ctx context.Context, root string) error {
	for _, d := range s.Stored {
		if err := rig.Prepare(d).Write(ctx, root, connections, false); err != nil {
			return err
		}
	}
	return nil
}

// CleanEnvironment removes the user's settings of Millrace, AWS and proxies from this process, so that
// no system inherits a real cluster's directories or a real bucket's address.
func CleanEnvironment() (err error) {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		ours := strings.HasPrefix(name, "MILLRACE_") && !strings.HasPrefix(name, "MILLRACE_TEST_") && name != testenv.ServerEnv
		if ours || strings.HasPrefix(name, "AWS_") || strings.HasSuffix(strings.ToUpper(name), "_PROXY") {
			err = errors.Join(err, os.Unsetenv(name))
		}
	}
	return errors.Join(err, os.Setenv("AWS_EC2_METADATA_DISABLED", "true"))
}
