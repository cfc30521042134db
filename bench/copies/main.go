// Command copies measures `millrace copy` beside `rclone copy --transfers 32` between two MinIO
// servers, each behind a relay that delays every answer by 30 ms and limits every connection to
// 20 MiB/s. The two take turns. Each has a new target and has just been started, copies twice, and
// what it has copied is verified after the clock stops.
//
//	go run ./bench/copies [-runs 3] [-scale 1] [-only small,large] [-rclone PROGRAM]
//
// It leaves nothing behind but a JSON file.
package main

import (
	"context"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"millrace/bench/rig"
	"millrace/bench/score"
)

const target = 0.8 // times rclone's rate

func main() { os.Exit(rig.Main("bench-copies", run)) }

func run(ctx context.Context, args []string) (err error) {
	b := &bench{}
	flags := flag.NewFlagSet("bench-copies", flag.ContinueOnError)
	runs := flags.Int("runs", 3, "interleaved runs")
	scale := flags.Float64("scale", 1, "of the data: 10,000 objects of 100 KiB, 200 of 10 MiB, and 4 of 512 MiB")
	only := flags.String("only", "small,medium,large", "`ROWS` to measure")
	flags.StringVar(&b.millrace, "millrace", "bin/millrace", "the `PROGRAM` to measure")
	flags.StringVar(&b.rclone, "rclone", ".tools/rclone/bin/rclone", "the `PROGRAM` to compare it with")
	dir := flags.String("dir", os.TempDir(), "directory for the servers; it takes 6 GiB")
	out := flags.String("json", "bench/out/copies.json", "where the JSON goes; empty for nowhere")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *runs < 1 || *scale < 0.01 {
		return errors.New("want at least 1 run, and a scale of 0.01")
	}
	if *dir, err = filepath.Abs(*dir); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp(*dir, "millrace-copies-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	var all score.Results
	for _, r := range []row{
		{"small", rig.Small(int(10_000**scale), 100<<10)},
		{"medium", rig.Big(int(200**scale), 10<<20)},
		{"large", rig.Big(4, int64((512<<20)**scale))},
	} {
		if !slices.Contains(strings.Split(*only, ","), r.name) {
			continue
		}
		if err := b.measureRow(ctx, r, *runs, &all); err != nil {
			return err
		}
		all.Ratio(r.name, "rate", ours, theirs, target)
	}
	return errors.Join(all.Print(os.Stdout), all.Save(*out))
}
