package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"millrace/bench/rig"
	"millrace/client"
	"millrace/internal/testenv"
	"millrace/test/cluster"
	"millrace/test/disk"
	"millrace/test/harness"
	"millrace/test/hosts"
	"millrace/test/opener"
	"millrace/test/relay"
	"millrace/test/trial"
)

const (
	masters, workers = 3, 7
	bucket           = "chaos"
	objects          = 60
	// cacheSize is that of each worker: all of them together hold about half of
	// the objects.
	cacheSize = 12 << 20
	// imageSize is that of a disk whose power can be cut. Its file is sparse.
	imageSize = 2 << 30
	// checked is the under-store mount whose cached bytes are compared with their
	// checksums at each read; another one is at /.
	checked = "/checked"
)

// world is everything: the server, the network, the cluster, and what is known
// of them.
type world struct {
	dir                string
	log                *trial.Log
	frozen             time.Duration // how long a process is paused
	s3                 *testenv.S3Process
	proxy              *testenv.CountingProxy
	answers            *testenv.CountingProxy // between proxy and the server, for cutter and markers
	cutter             *cutter
	cutting            atomic.Bool
	link               *relay.Relay   // from the workers to the proxy
	hdfs               *testenv.HDFS  // nil: there is none
	net                *hosts.Network // nil: the cluster is on loopback
	small              *disk.Small    // the file system below one worker's cache; nil: none
	images             map[string]*disk.Image
	disks              []io.Closer // beside the images, which the cluster closes
	lossy              bool        // links can be made so
	traceable          bool        // disks can be made to fail
	cluster            *harness.Cluster
	client             *client.Client // of the readers
	admin              *client.Client // of all others
	objects            []*object
	s3Store, hdfsStore store
	outages            atomic.Int64 // of S3, as a store's trouble
	empty              [2]string    // two empty under-stores
	history            *cluster.History
	callers            [callers]*cluster.Caller
	writers            []*writer
	nativeWriters      []*nativeWriter
	cold               []*object // native files that are encoded
	backWriters        []*backWriter
	trainers           []*trainer
	markers            markerWatch
	lockers            []*locker
	mounts             []*harness.Process // of writers
	takenBack          []*harness.Process // workers that have started from an old image
	opener             opener.Process     // of their files
	tally              tally

	// calm is held, for reading, while something is wrong, and for writing by
	// who needs all to be well.
	calm sync.RWMutex
}

// object is a file of a source.
type object struct {
	path    string // in the namespace
	content *rig.Content
	size    int64
	store   *store
}

// newWorld makes the directory of a run, and starts nothing.
func newWorld(o options) (*world, error) {
	dir, err := os.MkdirTemp("", "millrace-"+o.profile+"-")
	if err != nil {
		return nil, err
	}
	return &world{dir: dir, log: trial.NewLog(os.Stdout), frozen: min(10*time.Second, o.duration/5), history: cluster.NewHistory(), cutter: newCutter()}, nil
}

// runAll runs commands, which must succeed.
func (w *world) runAll(ctx context.Context, commands ...[]string) error {
	for _, args := range commands {
		if _, err := w.cluster.Run(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// storeEnv leads a process to S3 by way of the link.
func (w *world) storeEnv() []string { return append(w.s3.Env(), "AWS_ENDPOINT_URL="+w.link.URL()) }

// findOut says what cannot be done here, and makes the network.
func (w *world) findOut(ctx context.Context) (err error) {
	if w.traceable = testenv.Strace.Missing() == nil; !w.traceable {
		w.log.Say("NO DISKS THAT FAIL: %v", testenv.Strace.Missing())
	}
	if !hosts.Inside() {
		w.log.Say("NO FAULTS OF THE NETWORK between processes, NO FULL DISK, NO POWER CUT: %v", testenv.Namespaces.Missing())
		return nil
	}
	if w.net, err = hosts.New(ctx, w.dir); err != nil {
		return err
	}
	for i := range masters {
		if err := w.net.Add(ctx, fmt.Sprint("master-", i)); err != nil {
			return err
		}
	}
	for i := range workers {
		if err := w.net.Add(ctx, fmt.Sprint("worker-", i)); err != nil {
			return err
		}
	}
	heal, err := w.net.Drop(ctx, "worker-0", 20)
	if err != nil {
		w.log.Say("NO LOSSY LINKS: %v", err)
		return nil
	}
	w.lossy = true
	return heal(ctx)
}

// startStore starts the S3 server, and before it what makes it fail.
func (w *world) startStore(ctx context.Context) (err error) {
	host := "127.0.0.1"
	if w.net != nil {
		host = hosts.StoreAddress
	}
	outlives := context.WithoutCancel(ctx) // a signal ends it in order
	if w.s3, err = testenv.LaunchS3(outlives, filepath.Join(w.dir, "s3")); err != nil {
		return err
	}
	if w.answers, err = testenv.LaunchProxy(ctx, w.s3.Endpoint); err != nil {
		return err
	}
	w.markers.has = w.hasObject
	w.answers.Inject(w.beforeServer)
	if w.proxy, err = testenv.LaunchProxy(ctx, w.answers.Endpoint); err != nil {
		return err
	}
	if w.link, err = relay.Start(ctx, host, w.proxy.Endpoint, relay.Link{}); err != nil {
		return err
	}
	return w.s3.CreateBucket(ctx, bucket)
}

// fill makes the objects, half of those in S3 below checked, and some in HDFS.
func (w *world) fill(ctx context.Context, o options) error {
	rng := rand.New(rand.NewPCG(o.seed, 0))
	var sum int64
	for i := range objects {
		size := 1 + rng.Int64N(600<<10)
		if i%5 == 0 {
			size = 1 + rng.Int64N(12<<20)
		}
		key := fmt.Sprintf("plain/d%d/o%02d.bin", i%3, i)
		o := &object{path: strings.TrimPrefix(key, "plain"), size: size, store: &w.s3Store}
		if i%2 == 0 {
			key = fmt.Sprintf("checked/d%d/o%02d.bin", i%3, i)
			o.path = "/" + key
		}
		o.content = rig.NewContent(key, size)
		data := make([]byte, size)
		o.content.ReadAt(data, 0)
		if _, err := w.s3.PutObject(ctx, bucket, key, bytes.NewReader(data)); err != nil {
			return err
		}
		w.objects, sum = append(w.objects, o), sum+size
	}
	w.log.Say("%d objects of %d MiB, %d workers with %d MiB each", objects, sum>>20, workers, cacheSize>>20)
	if err := w.putSmallFiles(ctx); err != nil {
		return err
	}
	for i := range w.empty {
		dir := filepath.Join(w.dir, fmt.Sprint("store", i))
		if err := os.Mkdir(dir, 0o700); err != nil {
			return err
		}
		w.empty[i] = "file://" + dir
	}
	if o.hdfs {
		return w.startHDFS(ctx, rng)
	}
	return nil
}

func (w *world) startCluster(ctx context.Context, binary string, secure bool) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	cfg := harness.Config{
		Binary: binary, Dir: w.dir, Masters: masters, Workers: workers, Cache: strconv.Itoa(cacheSize + draftsSize),
		WorkerTOML: fmt.Sprintf(`drafts_capacity = "%d"`, draftsSize), TierTOML: `probe_interval = "1s"`, Secure: secure,
		Env: w.storeEnv(),
	}
	if w.net != nil {
		cfg.Host = w.place
	}
	var err error
	if w.cluster, err = harness.New(cfg); err != nil {
		return err
	}
	if w.net == nil { // they are all on one host
		for _, p := range w.cluster.Workers() {
			p.Setenv("MILLRACE_WORKER_FAILURE_DOMAIN=" + p.Name)
		}
	}
	if err := w.makeDisks(ctx); err != nil {
		return err
	}
	if err := w.cluster.Start(ctx); err != nil {
		return err
	}
	steps := [][]string{
		{"ufs", "add", "/", "s3://" + bucket + "/plain"},
		{"ufs", "add", checked, "s3://" + bucket + "/checked", "--ufs-opt", "verify=always"},
		{"status", "--wait", settle.String()},
	}
	if w.hdfs != nil {
		steps = append(steps, []string{"ufs", "add", inHDFS, w.hdfs.URL + hdfsDir, "--ufs-opt", "user=" + hdfsUser})
	}
	if err := w.runAll(ctx, steps...); err != nil {
		return err
	}
	if w.client, err = w.reader(ctx, secure); err != nil {
		return err
	}
	if w.admin, err = w.cluster.Client(ctx, nil); err != nil {
		return err
	}
	w.log.Say("%d masters, %d workers are ready", masters, workers)
	return nil
}

// place says where a process lives. Mounts are on this program's host, where it can see
// them, each with a loopback address for its metrics.
func (w *world) place(name string) hosts.Place {
	if strings.HasPrefix(name, "mount-") {
		return hosts.Place{Address: fmt.Sprint("127.0.1.", 1+len(w.mounts))}
	}
	return w.net.Place(name)
}

// makeDisks gives each master and worker a disk whose power can be cut. One worker has its
// cache on another one, which is little larger than that.
func (w *world) makeDisks(ctx context.Context) (err error) {
	if w.net == nil {
		return nil
	}
	if err := testenv.Mounts.Missing(); err != nil {
		w.log.Say("NO FULL DISK, NO POWER CUT: %v", err)
		return nil
	}
	all := w.cluster.Workers()
	if w.small, err = disk.NewSmall(all[0].CacheDir(), (cacheSize+draftsSize)*5/4); err != nil {
		return err
	}
	w.disks = append(w.disks, w.small)
	err = w.makeImage(ctx, all[0], all[0].DataDir())
	for _, p := range slices.Concat(all[1:], w.cluster.Masters()) {
		err = errors.Join(err, w.makeImage(ctx, p, p.DiskDir()))
	}
	return err
}

// reader returns the client by which files are read. With security it is a user's, whom
// workers know by his pass.
func (w *world) reader(ctx context.Context, secure bool) (*client.Client, error) {
	var user client.Config
	if secure {
		_, granted := w.cluster.Run(ctx, "access", "grant", "reader", "load", "/")
		dir, err := w.cluster.User(ctx, "reader")
		if err := errors.Join(granted, err, user.Secure(dir, slog.New(slog.DiscardHandler))); err != nil {
			return nil, err
		}
	}
	return w.cluster.Client(ctx, func(cfg *client.Config) {
		cfg.ShortCircuit, cfg.Security = false, user.Security // descriptors need no worker
	})
}
