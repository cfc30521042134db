package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"millrace/bench/rig"
	"millrace/internal/testenv"
	"millrace/test/relay"
)

const bucket = "bench"

// bench is an S3 server behind a relay, a cluster over it, and an HDFS.
type bench struct {
	millrace string
	runs     int

	dir     string
	s3      *rig.Server
	relay   *relay.Relay
	cluster *rig.Cluster
	hdfs    *testenv.HDFS
	uris    map[string]string // of each side's root
	stops   []func() error
}

func (b *bench) start(ctx context.Context) (err error) {
	if b.dir, err = os.MkdirTemp("", "millrace-hadoop-"); err != nil {
		return err
	}
	b.stops = append(b.stops, func() error { return os.RemoveAll(b.dir) })
	if b.s3, err = rig.StartServer(ctx, filepath.Join(b.dir, "s3")); err != nil {
		return err
	}
	b.stops = append(b.stops, b.s3.Stop)
	if b.relay, err = relay.Far(ctx, b.s3.URL); err != nil {
		return err
	}
	b.stops = append(b.stops, b.relay.Stop)
	if err := rig.NewBare(b.s3.Endpoint, bucket, 1).CreateBucket(ctx); err != nil {
		return err
	}
	if b.cluster, err = rig.StartCluster(ctx, rig.ClusterConfig{
		Binary: b.millrace, URI: "s3://" + bucket, Dir: filepath.Join(b.dir, "millrace"), Stderr: os.Stderr, Env: append(b.s3.Env(), "AWS_ENDPOINT_URL="+b.relay.URL()),
	}); err != nil {
		return err
	}
	b.stops = append(b.stops, b.cluster.Stop)
	if b.hdfs, err = testenv.LaunchHDFS(ctx, 1); err != nil {
		return err
	}
	b.stops = append(b.stops, b.hdfs.Stop)
	gateway, err := b.cluster.Lookup("gateway", "webhdfs")
	b.uris = map[string]string{ours: ours + gateway, theirs: b.hdfs.URL, web: b.hdfs.WebURI(), far: far + bucket}
	return err
}

func (b *bench) stop() (err error) {
	for _, stop := range slices.Backward(b.stops) {
		err = errors.Join(err, stop())
	}
	return err
}

// cpu returns that of all servers, and of further processes.
func (b *bench) cpu(more ...int) (sum time.Duration, _ error) {
	nameNode, nameErr := b.hdfs.PID("nn")
	dataNode, dataErr := b.hdfs.PID("dn1")
	if err := errors.Join(nameErr, dataErr); err != nil {
		return 0, err
	}
	for _, pid := range append(more, nameNode, dataNode, b.cluster.PID(), b.s3.PID()) {
		used, err := rig.CPU(pid)
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}
