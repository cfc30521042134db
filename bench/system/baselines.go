package system

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"millrace/bench/barefuse"
	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/launch/process"
	"millrace/test/harness"
)

// The names of the baselines.
const (
	LocalDisk  = "local-disk"
	LocalTmpfs = "local-tmpfs"
	S3Client   = "s3-client"
)

// Disk is plain files on the disk that is measured.
func Disk() System {
	return System{Name: LocalDisk, Kind: score.Baseline, start: func(ctx context.Context, in *Instance) error {
		if in.Site.Server == Versity && in.Site.Writes == 0 {
			in.Roots = []string{in.Site.Bucket.Dir()}
			return nil
		}
		return in.localFiles(ctx, in.Dir)
	}}
}

// Tmpfs is plain files in memory.
func Tmpfs() System {
	return System{Name: LocalTmpfs, Kind: score.Baseline, start: func(ctx context.Context, in *Instance) error {
		return in.localFiles(ctx, in.Site.Memory)
	}}
}

func (in *Instance) localFiles(ctx context.Context, parent string) error {
	root, err := in.tempDir(parent)
	if err != nil {
		return err
	}
	in.Roots = []string{root}
	return in.Site.copyStored(ctx, root)
}

// BareFUSE is a read-only mount of local files, by package barefuse. mode is "passthrough" or "copy".
func BareFUSE(name, mode string, files System) System {
	return System{Name: name, Kind: score.Baseline, start: func(ctx context.Context, in *Instance) error {
		self, source, err := in.startSource(ctx, files)
		if err != nil {
			return err
		}
		return in.mount(ctx, self, func(point, _ string) []string { return []string{barefuse.Command, mode, source, point} })
	}}
}

// BareRemote is a bare mount for each reader, whose bytes are with a bare server. Each has a host, as
// in a Layout with Apart. scheme is "tcp" or "tls".
func BareRemote(name, scheme string) System {
	return System{Name: name, Kind: score.Baseline, start: func(ctx context.Context, in *Instance) error {
		self, source, err := in.startSource(ctx, Disk())
		if err != nil {
			return err
		}
		const serverName = "worker-0"
		host, err := in.Site.host(ctx, serverName)
		if err != nil {
			return err
		}
		address := host.Address + ":7771"
		url := scheme + "://" + address
		server := harness.NewProcess(serverName, filepath.Join(in.Dir, serverName), process.Program{Binary: self, Enter: host.Enter}, barefuse.Command, "serve", source, url)
		if err := server.Start(); err != nil { //nolint:contextcheck // it does not wait
			return err
		}
		in.Watch(server)
		in.Defer(server.Close)
		if err := server.Until(ctx, func() error { return listens(ctx, address) }); err != nil {
			return err
		}
		for i := range in.Site.readers() {
			name := fmt.Sprint("mount-", i)
			if host, err = in.Site.host(ctx, name); err != nil {
				return err
			}
			args := func(point, _ string) []string { return []string{barefuse.Command, "remote", source, point, url} }
			if err := in.addMount(ctx, name, process.Program{Binary: self, Enter: host.Enter}, args); err != nil {
				return err
			}
		}
		return nil
	}}
}

// startSource returns the program of a bare mount and the directory that it shows, which is no root for readers.
func (in *Instance) startSource(ctx context.Context, files System) (program, dir string, err error) {
	program, err = os.Executable()
	if err := errors.Join(err, files.start(ctx, in)); err != nil {
		return "", "", err
	}
	dir, in.Roots = in.Roots[0], nil
	return program, dir, nil
}

func listens(ctx context.Context, address string) error {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	return c.Close()
}

// Client is the bare S3 client as a system.
type Client struct {
	*rig.Bare

	Connections int
	Downloads   bool // it writes what it reads to the disk, as a cache does, but without fsync
}

// System returns it as one.
func (c Client) System() System {
	return System{Name: S3Client, Kind: score.Baseline, start: func(_ context.Context, in *Instance) error {
		c.Bare = rig.NewBare(in.Site.Bucket.Endpoint, BucketName, c.Connections)
		in.Bare, in.Objects = &c, true
		return nil
	}}
}
