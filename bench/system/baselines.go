package system

import (
	"context"
	"errors"
	"os"

	"millrace/bench/barefuse"
	"millrace/bench/rig"
	"millrace/bench/score"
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
		self, err := os.Executable()
		if err := errors.Join(err, files.start(ctx, in)); err != nil {
			return err
		}
		source := in.Roots[0]
		in.Roots = nil
		return in.mount(ctx, self, func(point, _ string) []string { return []string{barefuse.Command, mode, source, point} })
	}}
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
