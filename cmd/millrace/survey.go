package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"millrace/client"
	"millrace/internal/daemon"
	"millrace/internal/security"
	"millrace/launch"
)

const (
	// surveyTimeout bounds one question to a process, and surveyParallel the processes
	// that are asked at a time.
	surveyTimeout  = 10 * time.Second
	surveyParallel = 16
	// maxPage bounds an answer, in bytes.
	maxPage = 32 << 20
)

// survey finds the HTTP servers of a cluster's processes, and asks them. Masters and workers
// are named by the cluster's status, processes of this host by their data directories.
type survey struct {
	dataDirs, addresses, only []string // of the flags

	through    security.Transport
	dirs       []string // all data directories that were looked at
	masters    []string
	status     *client.Status
	clusterErr error // why there is no status
	servers    []opsAddress
}

// opsAddress is the HTTP server of one role.
type opsAddress struct {
	role, id, address string
	// elsewhere is set to its host if it listens on the loopback of another one.
	elsewhere string
}

func (o opsAddress) String() string { return o.role + " " + cmp.Or(o.id, o.address) }

func (v *survey) flags(f *pflag.FlagSet) {
	f.StringArrayVar(&v.dataDirs, "data-dir", nil, "data `DIR` of processes on this host, instead of the configured ones; may be repeated")
	f.StringSliceVar(&v.only, "only", nil, "ask only these `ROLES` (master, worker, mount, gateway) or IDs")
	f.StringSliceVar(&v.addresses, "address", nil, "ask only the processes with these HTTP addresses, `HOST:PORT[,...]`")
}

// find looks for the processes. mastersGiven says that the user has named the masters.
func (v *survey) find(ctx context.Context, s *launch.Settings, mastersGiven bool) {
	if len(v.addresses) > 0 {
		for _, address := range v.addresses {
			v.add(opsAddress{role: "process", address: address})
		}
		return
	}
	v.findDirs(s, mastersGiven)
	v.findLocal()
	switch {
	case mastersGiven, len(v.masters) == 0 && len(v.dataDirs) == 0:
		v.masters = s.Cluster.Masters
		v.clusterErr = v.findMembers(ctx, s)
	case len(v.masters) > 0:
		v.clusterErr = v.findMembers(ctx, s)
	}
	v.servers = slices.DeleteFunc(v.servers, func(o opsAddress) bool {
		return len(v.only) > 0 && !slices.Contains(v.only, o.role) && !slices.Contains(v.only, o.id)
	})
	slices.SortFunc(v.servers, func(a, b opsAddress) int { return cmp.Compare(a.String(), b.String()) })
}

// findDirs lists the data directories, with those below them: each mount has its own.
func (v *survey) findDirs(s *launch.Settings, mastersGiven bool) {
	roots := v.dataDirs
	if len(roots) == 0 {
		roots = []string{s.Master.DataDir, s.Worker.DataDir, s.Gateway.DataDir, s.FUSE.DataDir}
		if !mastersGiven {
			roots = append(roots, defaultUpDir)
		}
	}
	for _, root := range roots {
		root, err := launch.Absolute(root)
		if err != nil {
			continue // it is below a home that this user does not have
		}
		v.dirs = append(v.dirs, root)
		below, _ := os.ReadDir(root) // a host need not have every role
		for _, d := range below {
			if d.IsDir() {
				v.dirs = append(v.dirs, filepath.Join(root, d.Name()))
			}
		}
	}
	slices.Sort(v.dirs)
	v.dirs = slices.Compact(v.dirs)
}

func (v *survey) findLocal() {
	for _, dir := range v.dirs {
		running := daemon.Running(dir)
		for _, name := range slices.Sorted(maps.Keys(running)) {
			role, _, _ := strings.Cut(name, "-")
			v.add(opsAddress{role: role, address: running[name]["http"]})
			if grpc := running[name]["grpc"]; role == "master" && !slices.Contains(v.masters, grpc) {
				v.masters = append(v.masters, grpc)
			}
		}
	}
}

func (v *survey) findMembers(ctx context.Context, s *launch.Settings) error {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	cfg := s.ClientConfig(v.masters, build().Version, v.through)
	cfg.RetryFor = min(cfg.RetryFor, toolRetryFor)
	c, err := client.Dial(ctx, cfg, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		return err
	}
	defer c.Close()
	if v.status, err = c.Status(ctx); err != nil {
		return err
	}
	for _, m := range v.status.Masters {
		v.add(memberAddress("master", m.ID, m.Address, m.HTTPAddress))
	}
	for _, w := range v.status.Workers {
		v.add(memberAddress("worker", w.ID, w.Address, w.HTTPAddress))
	}
	return nil
}

// memberAddress returns the HTTP server of a member. On loopback, that address would lead
// to another process unless the member is on this host.
func memberAddress(role, id, grpc, address string) opsAddress {
	o := opsAddress{role: role, id: id, address: address}
	httpHost, _, _ := net.SplitHostPort(address)
	if host, _, _ := net.SplitHostPort(grpc); net.ParseIP(httpHost).IsLoopback() && !isThisHost(host) {
		o.elsewhere = host
	}
	return o
}

func isThisHost(host string) bool {
	ip := net.ParseIP(host)
	if ip == nil {
		name, _ := os.Hostname()
		return host == "localhost" || host == name || strings.HasPrefix(host, name+".")
	}
	own, _ := net.InterfaceAddrs() // without them, only loopback is known to be here
	return ip.IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}

// add enters a server. It replaces an entry without an ID that means the same one.
func (v *survey) add(o opsAddress) {
	if o.address == "" {
		return
	}
	host, port, _ := net.SplitHostPort(o.address)
	v.servers = slices.DeleteFunc(v.servers, func(known opsAddress) bool {
		knownHost, knownPort, _ := net.SplitHostPort(known.address)
		same := known.address == o.address || knownPort == port && net.ParseIP(knownHost).IsUnspecified() && isThisHost(host)
		return same && known.id == "" && o.elsewhere == ""
	})
	v.servers = append(v.servers, o)
}

// ask returns a page of a server. busy is how long the server needs to make it.
func (v *survey) ask(ctx context.Context, o opsAddress, method, page string, busy time.Duration) ([]byte, error) {
	if o.elsewhere != "" {
		return nil, fmt.Errorf("its HTTP port listens on loopback: run this command on %s", o.elsewhere)
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout+busy)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+o.address+page, http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Host = "localhost" // the pages refuse other names, as a guard against web pages
	resp, err := daemon.OpsClient(v.through).Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxPage))
	switch resp.StatusCode {
	case http.StatusOK:
		return body, err
	default:
		return nil, errors.New(printable(strings.TrimSpace(string(body))))
	}
}
