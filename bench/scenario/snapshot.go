package scenario

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/client"
	"millrace/internal/wait"
)

// The phases of Snapshot.
const writersAlone, whileMade, whileRemoved = "writers alone", "while it is made", "while it is removed"

// Snapshot makes and removes snapshots of a tree of small files with three copies. It measures
// writers that append with fsync to files among them; a phase lasts as long as its job.
func Snapshot(files int, window time.Duration) work.Row {
	return work.Row{
		Name: "snapshot", Fixed: true, Once: true, Systems: only("three-hosts", system.Layout{Masters: 3, Workers: 3, Unbound: true}),
		Work:    func(ctx context.Context, t *work.Turn) error { return snapshots(ctx, t, files, window) },
		Targets: []score.Target{score.Seconds().In(whileMade).AtMost(10), score.Rate().In(whileMade).BesidePhase(writersAlone).AtLeast(0.5)},
	}
}

func treeFile(i int) string { return fmt.Sprintf("/tree/%05d/sample-%08d.jpg", i/dirFiles, i) }

func snapshots(ctx context.Context, t *work.Turn, files int, window time.Duration) error {
	const purge = 15 * time.Second // of a removed snapshot's inodes
	c, err := t.Client(ctx, nil)
	if err != nil {
		return err
	}
	if err := bindNative(ctx, c, "/"); err != nil {
		return err
	}
	err = work.Each(ctx, files, callers, func(ctx context.Context, _, i int) error {
		return writeFile(ctx, c, treeFile(i), bytes.NewReader(make([]byte, 100)))
	})
	create := func(ctx context.Context) error {
		made, err := c.Snapshots().Create(ctx, "/tree", "/snapshot", client.SnapshotOptions{})
		if err == nil && made.Files != int64(files) {
			err = fmt.Errorf("the snapshot has %d files of %d", made.Files, files)
		}
		return err
	}
	phases := work.Steps(
		work.Phase(writersAlone, appendDuring(c, lasting(window))),
		work.Phase(whileMade, appendDuring(c, create)),
		work.Phase(whileRemoved, appendDuring(c, func(ctx context.Context) error { return c.Snapshots().Remove(ctx, "/snapshot") })))
	for run := 1; run <= t.Runs() && err == nil; run++ {
		if err = phases(ctx, t); err == nil && run < t.Runs() {
			err = wait.For(ctx, purge)
		}
	}
	return err
}

func appendDuring(c *client.Client, meanwhile func(context.Context) error) work.Workload {
	return func(ctx context.Context, t *work.Turn) (err error) {
		var writers []*client.Writer
		defer func() {
			for _, w := range writers {
				err = errors.Join(err, w.Close())
			}
		}()
		for i := range work.Threads {
			w, err := c.OpenWriter(ctx, treeFile(i), client.WriteOptions{Keep: true})
			if err != nil {
				return err
			}
			writers = append(writers, w)
		}
		data := make([]byte, 4<<10)
		return repeatDuring(ctx, t, work.Count(1, "appends"), len(writers), func(_ context.Context, i int) error {
			_, err := writers[i].Write(data)
			return errors.Join(err, writers[i].Sync())
		}, meanwhile)
	}
}
