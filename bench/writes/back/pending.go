package back

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/client"
	"millrace/internal/testenv"
)

const (
	pendingRow = "pending"
	dirFiles   = 1000 // in each directory, and pending at first
	fillers    = 256  // goroutines that write the files
	// window is the length of one run of lookups or listings.
	window = time.Second
)

// backlog is a cluster whose uploads are held back. Its bucket has one directory of objects.
type backlog struct {
	*bench

	roles  *rig.Roles
	client *client.Client
	files  int   // that are pending
	peak   int64 // of the master's anonymous memory
}

func pendingFile(i int) string  { return fmt.Sprintf("%s/%08d.jpg", pendingDir(i), i) }
func pendingDir(i int) string   { return fmt.Sprintf("/pending/%05d", i/dirFiles) }
func storedObject(i int) string { return fmt.Sprintf("/stored/%08d.jpg", i) }

func (b *bench) measurePending(ctx context.Context) (err error) {
	server, err := rig.StartServer(ctx, filepath.Join(b.Dir, "s3"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()
	var stored rig.Dataset
	for i := range dirFiles {
		stored.Objects = append(stored.Objects, rig.Object{Key: storedObject(i)[1:], Size: 1})
	}
	bare := rig.NewBare(server.Endpoint, bucket, connections)
	if err := errors.Join(bare.CreateBucket(ctx), bare.Fill(ctx, stored)); err != nil {
		return err
	}
	proxy, err := testenv.LaunchProxy(ctx, server.URL)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, proxy.Close()) }()
	l, dir := &backlog{bench: b}, filepath.Join(b.Dir, "cluster")
	l.roles, err = rig.StartRoles(ctx, rig.RolesConfig{
		Binary: b.Binary, URI: "s3://" + bucket, Options: []string{"write=back", "freshness=never", "endpoint=" + proxy.Endpoint},
		Dir: dir, Cache: filepath.Join(dir, "cache") + ":1GiB", Env: server.Env(), Stderr: os.Stderr,
	})
	if err != nil {
		return err
	}
	held := make(chan struct{})
	defer close(held)
	defer func() { err = errors.Join(err, l.roles.Kill()) }() // nothing is to be uploaded
	proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method == http.MethodGet || r.Method == http.MethodHead {
			return testenv.Fault{}
		}
		return testenv.Fault{Hold: held}
	})
	if l.client, err = dial(ctx, l.roles.Master.Address("grpc")); err != nil {
		return err
	}
	return errors.Join(l.compare(ctx), l.client.Close())
}

// compare measures with one directory of pending files, and again with all of them.
func (l *backlog) compare(ctx context.Context) error {
	calls := []struct {
		name string
		call func() error
	}{
		{"look up a pending file", func() error { return l.lookUp(ctx, pendingFile(rand.IntN(l.files))) }},
		{"look up an object", func() error { return l.lookUp(ctx, storedObject(rand.IntN(dirFiles))) }},
		{"list 1,000 pending files", func() error { return l.list(ctx, pendingDir(rand.IntN(l.files))) }},
		{"list 1,000 objects", func() error { return l.list(ctx, "/stored") }},
	}
	if err := l.list(ctx, "/stored"); err != nil { // from now on the master knows them
		return err
	}
	var sides [2]string
	for i, dirs := range []int{1, 1 + max((l.Pending-1)/dirFiles, 1)} {
		sides[i] = fmt.Sprintf("%d pending", dirs*dirFiles)
		if err := l.fill(ctx, dirs*dirFiles); err != nil {
			return fmt.Errorf("write %d files: %w", dirs*dirFiles, err)
		}
		unix.Sync()
		for range l.Runs {
			for _, c := range calls {
				s, err := l.repeat(c.call)
				if err != nil {
					return fmt.Errorf("%s: %w", c.name, err)
				}
				l.results.Add(c.name, sides[i], false, s)
			}
		}
		l.results.AtMost(pendingRow, "the master's peak anonymous memory with "+sides[i], float64(l.peak>>20), 2048, "MiB")
	}
	for _, c := range calls {
		l.results.Ratio(c.name, "with "+sides[1], sides[1], sides[0], 0.5)
	}
	return nil
}

// fill writes files until n are pending.
func (l *backlog) fill(ctx context.Context, n int) error {
	s, err := score.Measure(l.cpu, func() (float64, error) {
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(fillers)
		var err error
		for i := l.files; i < n && err == nil; i++ {
			if i%dirFiles == 0 {
				_, err = l.client.Mkdir(ctx, pendingDir(i), client.MkdirOptions{Parents: true})
				err = errors.Join(err, l.noteMemory())
			}
			g.Go(func() error { return l.write(ctx, pendingFile(i)) })
		}
		return float64(n - l.files), errors.Join(g.Wait(), err)
	})
	if err != nil {
		return err
	}
	l.files = n
	l.results.Add("fill by SDK", fmt.Sprintf("up to %d pending", n), false, s)
	return nil
}

func (l *backlog) write(ctx context.Context, path string) error {
	w, err := l.client.Create(ctx, path)
	if err != nil {
		return err
	}
	_, err = w.Write([]byte(path))
	return errors.Join(err, w.Close())
}

// repeat makes one call after the other for the time of a window.
func (l *backlog) repeat(call func() error) (score.Sample, error) {
	return score.Measure(l.cpu, func() (n float64, err error) {
		for start := time.Now(); err == nil && time.Since(start) < window; n++ {
			err = call()
		}
		return n, errors.Join(err, l.noteMemory())
	})
}

func (l *backlog) lookUp(ctx context.Context, path string) error {
	_, err := l.client.Stat(ctx, path, client.StatOptions{})
	return err
}

func (l *backlog) list(ctx context.Context, dir string) error {
	n := 0
	for _, err := range l.client.List(ctx, dir, client.ListOptions{}) {
		if err != nil {
			return err
		}
		n++
	}
	if n != dirFiles {
		return fmt.Errorf("%s has %d entries, want %d", dir, n, dirFiles)
	}
	return nil
}

func (l *backlog) cpu() (time.Duration, error) { return rig.CPU(l.roles.Master.PID()) }

func (l *backlog) noteMemory() error {
	n, err := rig.AnonymousRSS(l.roles.Master.PID())
	l.peak = max(l.peak, n)
	return err
}
