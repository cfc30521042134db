// Command hadoop measures Hadoop's own clients through the WebHDFS gateway, beside a real HDFS on the
// same machine and beside S3A on a distant bucket: `hadoop fs -cat` of one file, with the start of its
// JVM, and a query over Parquet in a Spark that is running. The sides take turns, after a first read
// of each that fills the caches. Every result is verified.
//
//	go run ./bench/hadoop [-runs 5] [-scale 1] [-only cat,query]
//
// It leaves nothing behind but a JSON file, and the jars in the user's cache directory.
package main

import (
	"context"
	"errors"
	"flag"
	"os"
	"strings"

	"millrace/bench/rig"
	"millrace/bench/score"
)

// The sides.
const (
	ours   = "webhdfs://"
	theirs = "hdfs://"
	web    = "HDFS by webhdfs://"
	far    = "s3a://"
)

func main() { os.Exit(rig.Main("bench-hadoop", run)) }

func run(ctx context.Context, args []string) (err error) {
	b := &bench{}
	flags := flag.NewFlagSet("bench-hadoop", flag.ContinueOnError)
	flags.IntVar(&b.runs, "runs", 5, "interleaved runs")
	scale := flags.Float64("scale", 1, "of the data: a file of 1 GiB, and a table of 20,000,000 rows in 16 files")
	only := flags.String("only", "cat,query", "`ROWS` to measure")
	flags.StringVar(&b.millrace, "millrace", "bin/millrace", "the `PROGRAM` to measure")
	out := flags.String("json", "bench/out/hadoop.json", "where the JSON goes; empty for nowhere")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if b.runs < 1 || *scale < 0.01 {
		return errors.New("want at least 1 run, and a scale of 0.01")
	}
	defer func() { err = errors.Join(err, b.stop()) }()
	if err := b.start(ctx); err != nil {
		return err
	}
	var all score.Results
	if strings.Contains(*only, "cat") {
		if err := b.measureCat(ctx, int64((1<<30)**scale), &all); err != nil {
			return err
		}
	}
	if strings.Contains(*only, "query") {
		if err := b.measureQuery(ctx, int64(20e6**scale), &all); err != nil {
			return err
		}
	}
	return errors.Join(all.Print(os.Stdout), all.Save(*out))
}
