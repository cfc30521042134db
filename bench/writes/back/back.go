// Package back measures write=back against its targets, with one copy and a distant bucket (package
// relay). The sides take turns at each row, each time with a new file system and an empty bucket:
// write=back, a native path, and, if they are on PATH, JuiceFS with Redis, with and without
// --writeback, and geesefs. A row is timed until the last close has returned. Where it is timed
// until a flush returns as well, a bare S3 client with 32 connections is the yardstick. What was
// written is verified after the clock has stopped, with write=back also in the bucket.
//
// The row "temporary" counts the requests about names that are renamed right after their close.
// The row "pending" holds all uploads back, and compares lookups and listings with few and with
// many pending files.
package back

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"

	"millrace/bench/peers/peer"
	"millrace/bench/rig"
	"millrace/bench/score"
)

// The sides.
const (
	writeBack, native, bareClient = "write=back", "native", "S3 client"
	juiceFS, juiceFSBack, geesefs = "juicefs", "juicefs --writeback", "geesefs"
)

// Config says what to measure.
type Config struct {
	Binary  string
	Dir     string   // an empty directory on the disk to measure
	Rows    []string // some of Rows()
	Runs    int
	Scale   float64 // of the sizes and counts of all rows but pending
	Pending int     // files in that row
	Peers   bool    // other file systems take part, if they are on PATH
}

// Rows returns the names of all rows. The first two are big and small.
func Rows() (names []string) {
	for _, r := range rows(0) {
		names = append(names, r.name)
	}
	return append(names, pendingRow)
}

type bench struct {
	Config

	results score.Results
}

// Measure runs the rows. It returns what it has measured, also with an error.
func Measure(ctx context.Context, cfg Config) (*score.Results, error) {
	b, peers := &bench{Config: cfg}, findPeers(cfg.Peers)
	for _, r := range rows(cfg.Scale) {
		if !slices.Contains(cfg.Rows, r.name) {
			continue
		}
		if err := b.measureRow(ctx, r, peers); err != nil {
			return &b.results, err
		}
	}
	if !slices.Contains(cfg.Rows, pendingRow) {
		return &b.results, nil
	}
	return &b.results, b.measurePending(ctx)
}

func findPeers(wanted bool) (found []string) {
	if !wanted {
		return nil
	}
	if peer.HaveJuiceFSWithRedis() {
		found = []string{juiceFS, juiceFSBack}
	}
	if _, err := exec.LookPath(geesefs); err != nil {
		fmt.Fprintln(os.Stderr, "geesefs is not on PATH: left out")
		return found
	}
	return append(found, geesefs)
}

// measureRow gives each side its turns at a row. The failure of a peer is only reported.
func (b *bench) measureRow(ctx context.Context, r row, peers []string) error {
	set, sides := rig.Prepare(r.set), append([]string{writeBack, native}, peers...)
	switch {
	case r.name == temporaryRow:
		sides = sides[:1]
	case r.flushed.title != "":
		sides = append(sides, bareClient)
	}
	worst := map[string]int64{}
	for run := range b.Runs {
		for i := range sides {
			t := &turn{bench: b, row: r, set: set, who: sides[(i+run)%len(sides)], worst: worst} // another one begins each time
			if err := t.take(ctx); err != nil && (ctx.Err() != nil || !slices.Contains(peers, t.who)) {
				return fmt.Errorf("%s, %s: %w", r.name, t.who, err)
			} else if err != nil {
				fmt.Printf("FAILED: %s, run %d, %s: %v\n", r.name, run+1, t.who, err)
			}
		}
	}
	b.judge(r, worst)
	return nil
}

// judge holds a row against its targets. worst has the highest counts of its requests.
func (b *bench) judge(r row, worst map[string]int64) {
	for _, c := range r.counted {
		b.results.AtMost(r.name, c.title, float64(worst[c.title]), float64(c.most), "requests")
	}
	if r.name == temporaryRow {
		return
	}
	b.results.Ratio(r.name, r.title, writeBack, native, 0.9)
	// With --writeback nothing is durable at a close or an fsync, and with geesefs only at an fsync.
	b.results.Ratio(r.name, r.title, writeBack, juiceFS, 1)
	if r.syncs {
		b.results.Ratio(r.name, r.title, writeBack, geesefs, 1)
	}
	if f := r.flushed; f.title != "" {
		b.results.Ratio(r.flushName(), f.title, writeBack, bareClient, f.least)
	}
}
