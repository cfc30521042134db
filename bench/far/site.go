package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"

	"millrace/bench/peers/peer"
	"millrace/bench/rig"
	"millrace/test/relay"
)

const (
	bucket      = "far"
	connections = 32 // of the bare client
)

// site is an S3 server with the objects of one row, and the relay in front of it.
type site struct {
	dir      string
	server   *rig.Server
	relay    *relay.Relay
	far      rig.Endpoint // of the relay
	near     *rig.Bare    // bypasses the relay
	prepared map[int]bool // the sides that were set up here
}

// openSite starts a site in dir, which close removes.
func openSite(ctx context.Context, dir string, r row) (*site, error) {
	s := &site{dir: dir, prepared: map[int]bool{}}
	if err := s.start(ctx, r); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

func (s *site) start(ctx context.Context, r row) (err error) {
	startServer := rig.StartServer
	if r.minio {
		startServer = rig.StartMinIO
	}
	if s.server, err = startServer(ctx, filepath.Join(s.dir, "s3")); err != nil {
		return err
	}
	at := s.server.Endpoint
	if s.relay, err = relay.Far(ctx, at.URL); err != nil {
		return err
	}
	s.near, s.far = rig.NewBare(at, bucket, connections), at
	s.far.URL = s.relay.URL()
	if err := s.near.CreateBucket(ctx); err != nil {
		return err
	}
	return s.near.Fill(ctx, r.stored()...)
}

// mount starts the file system of side i with an empty cache.
func (s *site) mount(ctx context.Context, i int, p peer.Peer, r row) (*peer.Mounted, error) {
	dir := filepath.Join(s.dir, strconv.Itoa(i))
	at := peer.Place{Endpoint: s.far, Bucket: bucket, Writable: r.writes, Dir: filepath.Join(dir, "state"), Point: filepath.Join(dir, "mount")}
	if !s.prepared[i] {
		if err := p.Setup(ctx, at, r.stored()...); err != nil {
			return nil, err
		}
		s.prepared[i] = true
	}
	return p.Start(ctx, at)
}

// close ends a site. A nil site is closed.
func (s *site) close() (err error) {
	if s == nil {
		return nil
	}
	if s.relay != nil {
		err = s.relay.Stop()
	}
	if s.server != nil {
		err = errors.Join(err, s.server.Stop())
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}
