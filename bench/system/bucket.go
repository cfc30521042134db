package system

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/internal/testenv"
	"millrace/test/hosts"
	"millrace/test/relay"
)

// BucketName is that of every Bucket.
const BucketName = "bench"

// connections fill and verify a bucket.
const connections = 8

// Server is a kind of S3 server.
type Server int

const (
	// Versity is versitygw, which keeps objects as plain files, and has an access log.
	Versity Server = iota
	// MinIO completes a large upload without copying it. If it is not installed, Versity runs.
	MinIO
	// Generated makes objects up in this process, so that a million cost nothing. It is read-only.
	Generated
)

// Bucket is an S3 server with one bucket, and a relay in front of it.
type Bucket struct {
	cleanup

	// Direct bypasses the relay, and Relayed does not. Hosts reach only the latter.
	Direct, Relayed rig.Endpoint
	// Endpoint is Relayed, unless the relay would only cost CPU time.
	Endpoint rig.Endpoint
	// Bare is a client of Direct.
	Bare *rig.Bare
	// Credentials is a file with the keys.
	Credentials string

	dir      string
	server   *testenv.S3Process // nil for Generated
	log      *rig.AccessLog     // nil except for Versity
	ownLists int64              // in the log, by Await
	relay    *relay.Relay
}

// NewBucket starts a further bucket with the site's server and link. The caller closes it.
func (s *Site) NewBucket(ctx context.Context, stored ...rig.Dataset) (*Bucket, error) {
	b := &Bucket{}
	if err := b.start(ctx, s, stored); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

func (b *Bucket) start(ctx context.Context, s *Site, stored []rig.Dataset) (err error) {
	if b.dir, err = b.tempDir(s.dir); err != nil {
		return err
	}
	if s.Server == Generated {
		b.generate(stored)
	} else if err := b.launch(ctx, s.Server, stored); err != nil {
		return err
	}
	address := "127.0.0.1"
	if s.network != nil {
		address = hosts.StoreAddress
	}
	if b.relay, err = relay.Start(ctx, address, b.Direct.URL, s.Link); err != nil {
		return err
	}
	b.Defer(b.relay.Stop)
	b.Relayed, b.Endpoint = b.Direct, b.Direct
	if b.Relayed.URL = b.relay.URL(); s.Link != (relay.Link{}) || b.log == nil {
		b.Endpoint = b.Relayed
	}
	b.Credentials = filepath.Join(b.dir, "credentials")
	return os.WriteFile(b.Credentials, fmt.Appendf(nil, "[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n", b.Direct.AccessKey, b.Direct.SecretKey), 0o600)
}

func (b *Bucket) launch(ctx context.Context, kind Server, stored []rig.Dataset) (err error) {
	lasting := context.WithoutCancel(ctx) // after an interrupt, a system that is stopping may still need it
	if kind == MinIO && testenv.HasMinIO() {
		b.server, err = testenv.LaunchMinIO(lasting, b.dir)
	} else {
		b.log = &rig.AccessLog{Path: filepath.Join(b.dir, "access.log")}
		b.server, err = testenv.LaunchS3(lasting, b.dir, "--access-log", b.log.Path)
	}
	if err != nil {
		return err
	}
	b.Defer(b.server.Stop)
	b.Direct = rig.Endpoint{URL: b.server.Endpoint, Region: b.server.Region, AccessKey: b.server.AccessKey, SecretKey: b.server.SecretKey}
	b.Bare = rig.NewBare(b.Direct, BucketName, connections)
	if err := b.Bare.CreateBucket(ctx); err != nil {
		return err
	}
	return b.Bare.Fill(ctx, stored...)
}

// Env returns the variables that make a program use an endpoint, and ask nobody else.
func Env(e rig.Endpoint) []string {
	return (&testenv.S3{Endpoint: e.URL, Region: e.Region, AccessKey: e.AccessKey, SecretKey: e.SecretKey}).Env()
}

// PID returns the process ID of the server, which is not Generated.
func (b *Bucket) PID() int { return b.server.PID() }

// Dir returns where Versity has the objects as files.
func (b *Bucket) Dir() string { return b.server.BucketDir(BucketName) }

// Files returns a directory with the objects of a data set as files, which may take a download.
func (b *Bucket) Files(ctx context.Context, d rig.Dataset) (string, error) {
	if b.log != nil {
		return b.Dir(), nil
	}
	dir := filepath.Join(b.dir, "download")
	return dir, b.Bare.Download(ctx, d, dir, connections)
}

// Await returns when the bucket has all objects at their full size. Its requests are not counted.
func (b *Bucket) Await(ctx context.Context, d rig.Dataset) error {
	lists, err := b.Bare.Await(ctx, d)
	b.ownLists += lists
	return err
}

// RequestsAbout counts the requests to Versity whose key or URL contains a text.
func (b *Bucket) RequestsAbout(text string) (sum int64, _ error) {
	all, err := (&rig.AccessLog{Path: b.log.Path, About: text}).Count()
	for _, n := range all {
		sum += n
	}
	return sum, err
}

// Traffic returns what has gone through the relay so far.
func (b *Bucket) Traffic() relay.Traffic { return b.relay.Traffic() }

func (b *Bucket) counters() (map[string]int64, error) {
	t := b.Traffic()
	c := map[string]int64{score.Fetched: t.Fetched, score.Uploaded: t.Sent}
	if b.log == nil {
		c[score.Gets], c[score.Lists], c[score.Others] = t.Gets, t.Lists, t.Others
		return c, nil
	}
	names := map[string]string{
		"GetObject": score.Gets, "HeadObject": score.Heads, "PutObject": score.Puts, "ListObjects": score.Lists, "ListObjectsV2": score.Lists,
	}
	all, err := b.log.Count()
	for operation, n := range all {
		c[cmp.Or(names[operation], score.Others)] += n
	}
	c[score.Lists] -= b.ownLists
	return c, err
}
