package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/client"
	"millrace/internal/testenv"
)

// The states of Pending, with which the names of its phases end.
const fewPending, manyPending = ", few pending", ", many pending"

// Pending holds all uploads of write-back, and compares lookups and listings with 1,000 pending
// files and with many. Each measurement lasts for a window.
func Pending(many int, window time.Duration) work.Row {
	row := work.Row{
		Name: "pending", Fixed: true, Once: true, Stored: []rig.Dataset{rig.Flat("stored", dirFiles, 1)}, Writes: 1,
		Systems: only("one-host", system.Layout{Unbound: true}),
		Work: func(ctx context.Context, t *work.Turn) error {
			return (&backlog{Turn: t, window: window}).run(ctx, many)
		},
		Targets: []score.Target{score.Highest().In(anonymousPeaks).AtMost(2048)},
	}
	for _, c := range new(backlog).calls() {
		row.Targets = append(row.Targets, score.Rate().In(c.name+manyPending).BesidePhase(c.name+fewPending).AtLeast(0.5))
	}
	return row
}

// backlog is a turn of that row.
type backlog struct {
	*work.Turn

	window time.Duration
	client *client.Client
	files  int   // that are pending
	peak   int64 // of the master's anonymous memory
}

type backlogCall struct {
	name string
	do   func(ctx context.Context, path string) error
	path func() string
}

func (b *backlog) calls() []backlogCall {
	pending := func() string { return treeFile(rand.IntN(b.files)) }
	stored := func() string { return "/" + b.Site.Stored[0].Objects[rand.IntN(dirFiles)].Key }
	return []backlogCall{
		{"look up a file", b.lookUp, pending},
		{"look up an object", b.lookUp, stored},
		{"list 1,000 files", b.listSiblings, pending},
		{"list 1,000 objects", b.listSiblings, stored},
	}
}

func (b *backlog) run(ctx context.Context, many int) error {
	if err := b.bind(ctx); err != nil {
		return err
	}
	if err := b.measure(ctx, fewPending, dirFiles); err != nil {
		return err
	}
	err := b.measure(ctx, manyPending, max(many/dirFiles, 2)*dirFiles)
	b.Note(anonymousPeaks, float64(b.peak>>20), score.MiB)
	return err
}

// bind binds the bucket behind a proxy that holds all changes.
func (b *backlog) bind(ctx context.Context) error {
	proxy, err := testenv.LaunchProxy(ctx, b.Site.Bucket.Endpoint.URL)
	if err != nil {
		return err
	}
	held := make(chan struct{})
	b.Defer(func() error {
		err := b.Cluster.Close() // first, so that nothing is uploaded
		close(held)
		return errors.Join(err, proxy.Close())
	})
	if b.client, err = b.Client(ctx, nil); err != nil {
		return err
	}
	if _, err := b.client.AddUFS(ctx, "/", "s3://"+system.BucketName, map[string]string{"write": "back", "freshness": "never", "endpoint": proxy.Endpoint}); err != nil {
		return err
	}
	proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method == http.MethodGet || r.Method == http.MethodHead {
			return testenv.Fault{}
		}
		return testenv.Fault{Hold: held}
	})
	return b.listSiblings(ctx, "/stored/") // so that the master knows them
}

// measure makes all calls with n pending files.
func (b *backlog) measure(ctx context.Context, state string, n int) error {
	if err := b.Phase("write"+state).Measure(ctx, work.Count(n-b.files, "files"), func() error { return b.fill(ctx, n) }); err != nil {
		return err
	}
	unix.Sync()
	for _, c := range slices.Repeat(b.calls(), b.Runs()) {
		call := func(ctx context.Context, _ int) error { return c.do(ctx, c.path()) }
		if err := errors.Join(repeatDuring(ctx, b.Phase(c.name+state), work.Count(1, "calls"), 1, call, lasting(b.window)), b.noteMemory()); err != nil {
			return err
		}
	}
	return nil
}

// fill writes files until n are pending.
func (b *backlog) fill(ctx context.Context, n int) (err error) {
	const writers = 256
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(writers)
	for ; b.files < n && err == nil; b.files++ {
		name := treeFile(b.files)
		if b.files%dirFiles == 0 {
			_, err = b.client.Mkdir(ctx, path.Dir(name), client.MkdirOptions{Parents: true})
			err = errors.Join(err, b.noteMemory())
		}
		g.Go(func() error { return writeFile(ctx, b.client, name, strings.NewReader(name)) })
	}
	return errors.Join(g.Wait(), err)
}

func (b *backlog) lookUp(ctx context.Context, name string) error {
	_, err := b.client.Stat(ctx, name, client.StatOptions{})
	return err
}

func (b *backlog) listSiblings(ctx context.Context, name string) error {
	dir, n := path.Dir(name), 0
	for _, err := range b.client.List(ctx, dir, client.ListOptions{}) {
		if n++; err != nil {
			return err
		}
	}
	if n != dirFiles {
		return fmt.Errorf("%s has %d entries, want %d", dir, n, dirFiles)
	}
	return nil
}

func (b *backlog) noteMemory() error {
	n, err := rig.AnonymousRSS(b.Cluster.Masters()[0].PID())
	b.peak = max(b.peak, n)
	return err
}
