// Command loads shows what a load job costs readers, and readers a load job. It
// measures the latency of cold and of warm reads with and without a load, and the speed
// of the load with and without readers, in interleaved runs with the CPU beside them.
// Its own S3 server lies behind a link of limited bandwidth. It leaves nothing behind.
//
//	go run ./bench/loads [-runs 5] [-time 4s] [-link 100MiB] [-latency 10ms] BINARY...
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"text/tabwriter"
	"time"

	"millrace/bench/rig"
	"millrace/internal/size"
	"millrace/test/relay"
)

const bucket = "loads"

func main() { os.Exit(rig.Main("loads", run)) }

func run(ctx context.Context, args []string) (err error) {
	flags, bandwidth := flag.NewFlagSet("loads", flag.ContinueOnError), 100*size.MiB
	runs := flags.Int("runs", 5, "how often each case runs")
	length := flags.Duration("time", 4*time.Second, "how long a run takes")
	latency := flags.Duration("latency", 10*time.Millisecond, "before each answer of the under-store")
	flags.Var(&bandwidth, "link", "bytes a second from the under-store")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() == 0 || *runs < 1 || *length <= 0 || bandwidth == 0 {
		return errors.New("name the builds to compare, such as bin/millrace; -runs, -time and -link must be above 0")
	}
	dir, err := os.MkdirTemp("", "millrace-loads-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	server, err := rig.StartServer(ctx, filepath.Join(dir, "s3"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()
	// No load ends within a run.
	loaded := rig.Big(int(float64(bandwidth)*(*length+2*headStart).Seconds()/objectSize)+2, objectSize)
	read := rig.Dataset{Objects: []rig.Object{{Key: "cold", Size: (int64(*length/readPause) + 1) * readSize}, {Key: "warm", Size: objectSize}}}
	bare := rig.NewBare(server.Endpoint, bucket, 4)
	if err := errors.Join(bare.CreateBucket(ctx), bare.Fill(ctx, loaded, read)); err != nil {
		return err
	}
	link, err := relay.Start(ctx, "127.0.0.1", server.URL, relay.Link{Latency: *latency, Bandwidth: int64(bandwidth), Watch: "/big/"})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, link.Stop()) }()
	var builds []*build
	defer func() {
		for _, b := range builds {
			err = errors.Join(err, b.client.Close(), b.Stop())
		}
	}()
	var cases []*scenario
	for i, binary := range flags.Args() {
		b, err := startBuild(ctx, rig.ClusterConfig{
			Binary: binary, URI: "s3://" + bucket, Dir: filepath.Join(dir, strconv.Itoa(i)), CacheSize: "8GiB", Stderr: os.Stderr,
			Env: append(server.Env(), "AWS_ENDPOINT_URL="+link.URL(), "AWS_ENDPOINT_URL_S3="+link.URL()),
		})
		if err != nil {
			return err
		}
		builds = append(builds, b)
		cases = append(cases, &scenario{build: b, name: "readers", reads: true},
			&scenario{build: b, name: "readers and load", reads: true, loads: true}, &scenario{build: b, name: "load", loads: true})
	}
	for range *runs {
		for _, c := range cases {
			if err := c.measure(ctx, link, *length); err != nil {
				return fmt.Errorf("%s, %s: %w", c.Program.Binary, c.name, err)
			}
		}
	}
	fmt.Printf("reads of %v; link of %v/s and %v; %d runs of %v; latencies in ms\n", size.Bytes(readSize), bandwidth, *latency, *runs, *length)
	return report(cases)
}

func report(cases []*scenario) error {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "build\tcase\tcold p50\tp99\treads\twarm p50\tp99\treads\tload MiB/s\tcores: cluster\treaders and link")
	for _, c := range cases {
		seconds := c.wall.Seconds()
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%.0f\t%.2f\t%.2f\n", c.Program.Binary, c.name, percentiles(c.cold), percentiles(c.warm),
			float64(c.loaded)/float64(size.MiB)/seconds, c.clusterCPU.Seconds()/seconds, c.ownCPU.Seconds()/seconds)
	}
	return w.Flush()
}

func percentiles(all []time.Duration) string {
	if len(all) == 0 {
		return "-\t-\t-"
	}
	slices.Sort(all)
	return fmt.Sprintf("%.2f\t%.2f\t%d", all[len(all)/2].Seconds()*1000, all[len(all)*99/100].Seconds()*1000, len(all))
}
