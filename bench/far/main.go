// Command far measures Millrace with a distant bucket: a relay in front of the S3 server
// delays each answer by 30 ms and limits each connection to 20 MiB/s in each direction.
// `millrace up` with its defaults takes turns with a bare S3 client of 32 connections and
// with the file systems of package peer that are on PATH. Every measurement has a new
// mount and an empty cache, and what it read or wrote is verified after the clock stops.
// The medians are held against the targets.
//
//	go run ./bench/far [-runs 3] [-only cat,tar] [BINARY...]
//
// It needs root, /dev/fuse, tar and find, and leaves nothing behind but a JSON file.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"millrace/bench/peers/peer"
	"millrace/bench/rig"
	"millrace/internal/size"
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == mmapCommand {
		os.Exit(rig.Main(mmapCommand, mmapReader))
	}
	os.Exit(rig.Main("bench-far", run))
}

func run(ctx context.Context, args []string) (err error) {
	b, big := &bench{}, size.GiB
	flags := flag.NewFlagSet("bench-far", flag.ContinueOnError)
	flags.IntVar(&b.runs, "runs", 3, "interleaved runs")
	flags.TextVar(&big, "big", big, "size of the large object; load has 4 of a quarter of it, memory 64 of a sixteenth")
	small := flags.Int("small", 10000, "number of 100 KiB objects; tar, rename and unlink have 1/5 as many, find 1/10 as many directories")
	only := flags.String("only", "", "`ROWS` to measure, separated by commas, of: "+names(rows(0, 0)))
	peers := flags.Bool("peers", true, "measure the other file systems that are on PATH")
	flags.BoolVar(&b.sync, "sync", true, "write the machine's dirty pages to disk before each measurement")
	dir := flags.String("dir", os.TempDir(), "directory on the disk to measure; it takes up to 8 times -big, and 12 with JuiceFS")
	out := flags.String("json", "bench/out/far.json", "where the JSON goes; empty for nowhere")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if b.runs < 1 || *small < 100 || big < size.MiB {
		return errors.New("want at least 1 run, 100 small objects and a large one of 1 MiB")
	}
	chosen, err := choose(rows(int64(big), *small), *only)
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("it needs root, to mount")
	}
	b.sides = sides(flags.Args(), *peers)
	if *dir, err = filepath.Abs(*dir); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp(*dir, "millrace-far-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	var all []*result
	for _, r := range chosen {
		var res *result
		if res, err = b.measureRow(ctx, r); err != nil {
			break // the finished rows are still reported
		}
		all = append(all, res)
	}
	if len(all) == 0 {
		return err
	}
	return errors.Join(err, printResults(os.Stdout, all), save(*out, all))
}

// choose returns the rows that -only names, in its order.
func choose(all []row, only string) (chosen []row, err error) {
	if only == "" {
		return all, nil
	}
	for name := range strings.SplitSeq(only, ",") {
		i := slices.IndexFunc(all, func(r row) bool { return r.name == name })
		if i < 0 {
			return nil, fmt.Errorf("-only %q: want some of %s", name, names(all))
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

func names(all []row) string {
	var names []string
	for _, r := range all {
		names = append(names, r.name)
	}
	return strings.Join(names, ",")
}

// sides returns the bare client, the builds of Millrace, and the peers.
func sides(binaries []string, peers bool) []side {
	if len(binaries) == 0 {
		binaries = []string{"bin/millrace"}
	}
	all := []side{{kind: bareClient, Peer: peer.Peer{Name: string(bareClient)}}}
	for _, binary := range binaries {
		all = append(all, side{kind: ours, Peer: peer.Millrace(binary, binary)})
	}
	if !peers {
		return all
	}
	found, missing := peer.Found()
	for _, name := range missing {
		fmt.Fprintf(os.Stderr, "%s is not on PATH: left out\n", name)
	}
	for _, p := range found {
		all = append(all, side{kind: theirs, Peer: p})
	}
	return all
}
