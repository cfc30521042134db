package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"time"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/test/hadoop"
)

const (
	// warmups are the queries of each side that are not counted, while the JVM compiles.
	warmups = 3
	// The sizes of the reads of `hadoop fs`: its default, and what Hadoop's guide for clusters sets.
	defaultBuffer, largeBuffer = 4 << 10, 128 << 10
)

func (b *bench) java(ctx context.Context, set string, properties map[string]string) (*hadoop.Java, error) {
	dir := filepath.Join(b.dir, set)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	return hadoop.New(ctx, set, dir, properties)
}

func (b *bench) measureCat(ctx context.Context, size int64, all *score.Results) error {
	j, err := b.java(ctx, hadoop.Shell, nil)
	if err != nil {
		return err
	}
	file := filepath.Join(b.s3.BucketDir(bucket), "file")
	if err := rig.WriteFile(ctx, file, size); err != nil {
		return err
	}
	if _, err := j.Run(ctx, hadoop.FsShell, "-put", file, b.uris[theirs]+"/file"); err != nil {
		return err
	}
	if err := b.cluster.Run(ctx, io.Discard, io.Discard, "load", "/file"); err != nil {
		return err
	}
	var clients time.Duration
	cat := func(side string, buffer int, to io.Writer) error {
		uri := b.uris[side] + "/file"
		cmd := j.Command(ctx, hadoop.FsShell, fmt.Sprintf("-Dio.file.buffer.size=%d", buffer), "-cat", uri)
		if cmd.Stdout = to; cmd.Run() != nil {
			return fmt.Errorf("hadoop fs -cat %s has failed", uri)
		}
		clients += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		return nil
	}
	sides, sums := []string{ours, theirs, web}, make(map[uint32]bool)
	for _, side := range sides {
		sum := crc32.NewIEEE()
		if err := cat(side, largeBuffer, sum); err != nil {
			return err
		}
		if sums[sum.Sum32()] = true; len(sums) > 1 {
			return fmt.Errorf("%s gives other bytes", side)
		}
	}
	cpu := func() (time.Duration, error) {
		servers, err := b.cpu()
		return servers + clients, err
	}
	for _, buffer := range []int{defaultBuffer, largeBuffer} {
		row := fmt.Sprintf("cat by %d KiB", buffer>>10)
		for range b.runs {
			for _, side := range sides {
				sample, err := score.Measure(cpu, func() (float64, error) { return float64(size >> 20), cat(side, buffer, nil) })
				if err != nil {
					return err
				}
				all.Add(row, side, true, sample)
			}
		}
		all.Ratio(row, "rate", ours, theirs, 0.9)
	}
	return nil
}

func (b *bench) measureQuery(ctx context.Context, rows int64, all *score.Results) (err error) {
	j, err := b.java(ctx, hadoop.Spark, map[string]string{
		"fs.s3a.endpoint": b.relay.URL(), "fs.s3a.endpoint.region": b.s3.Region, "fs.s3a.path.style.access": "true",
		"fs.s3a.aws.credentials.provider":          "com.amazonaws.auth.EnvironmentVariableCredentialsProvider",
		"fs.s3a.change.detection.version.required": "false", // the objects are written as files, and so have no ETags
	})
	if err != nil {
		return err
	}
	j.Env = b.s3.Env()
	spark, err := j.StartSpark(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, spark.Close()) }()
	for _, root := range []string{"file://" + b.s3.BucketDir(bucket), b.uris[theirs]} {
		const fill = "INSERT OVERWRITE DIRECTORY '%s/table' USING parquet SELECT id %% 100 AS shop, xxhash64(id) AS item, rand(1) AS price FROM range(0, %d, 1, 16)"
		if _, err := spark.SQL(fmt.Sprintf(fill, root, rows)); err != nil {
			return err
		}
	}
	if err := b.cluster.Run(ctx, io.Discard, io.Discard, "sync", "/"); err != nil {
		return err
	}
	var want string
	for run := range warmups + b.runs {
		for _, side := range []string{ours, theirs, far} {
			sample, err := score.Measure(func() (time.Duration, error) { return b.cpu(spark.PID()) }, func() (float64, error) {
				got, err := spark.SQL(fmt.Sprintf("SELECT shop, count(*), max(item), max(price) FROM parquet.`%s/table` GROUP BY shop ORDER BY shop LIMIT 100", b.uris[side]))
				if want = cmp.Or(want, got); err == nil && got != want {
					err = fmt.Errorf("%s gives other rows", side)
				}
				return float64(rows), err
			})
			if err != nil {
				return err
			}
			if run >= warmups {
				all.Add("query", side, false, sample)
			}
		}
	}
	all.Ratio("query", "rate", ours, theirs, 1)
	all.Ratio("query", "rate", ours, far, 3)
	return nil
}
