package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path"
	"path/filepath"
	"slices"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/testenv"
	"millrace/test/hadoop"
)

// The phases of Hadoop's rows: who serves its client.
const byGateway, byHDFS, byWebHDFS, byS3A = "webhdfs://", "hdfs://", "HDFS by webhdfs://", "s3a://"

// hadoopSite is a turn with a real HDFS on the same machine, and Hadoop's clients.
type hadoopSite struct {
	*work.Turn

	java  *hadoop.Java
	roots map[string]string // by phase
}

// hadoopRow runs measure with a set of jars. The bucket is distant.
func hadoopRow(name, jars string, measure func(context.Context, *hadoopSite) error, targets ...score.Target) work.Row {
	return work.Row{
		Name: name, Fixed: true, Once: true, Link: system.Far(), NoMount: true, Gateway: true,
		Systems: []system.System{system.Up{OnDisk: true}.Named("up")}, Targets: targets,
		Fetch: func(ctx context.Context) error {
			_, err := hadoop.Jars(ctx, jars)
			return errors.Join(err, testenv.HadoopFS.Missing()) //nolint:contextcheck // it has a bound of its own
		},
		Work: func(ctx context.Context, t *work.Turn) error {
			s := &hadoopSite{Turn: t}
			if err := s.start(ctx, jars); err != nil {
				return err
			}
			return measure(ctx, s)
		},
	}
}

func (s *hadoopSite) start(ctx context.Context, jars string) error {
	hdfs, err := testenv.LaunchHDFS(ctx, 1)
	if err != nil {
		return err
	}
	s.Defer(hdfs.Stop)
	for name, daemon := range map[string]string{"namenode": "nn", "datanode": "dn1"} {
		pid, err := hdfs.PID(daemon)
		if err != nil {
			return err
		}
		s.WatchExternal(name, pid)
	}
	s.roots = map[string]string{byGateway: byGateway + s.Gateway.WebHDFS, byHDFS: hdfs.URL, byWebHDFS: hdfs.WebURI(), byS3A: byS3A + system.BucketName}
	far := s.Site.Bucket.Endpoint
	s.java, err = hadoop.New(ctx, jars, s.Dir, map[string]string{
		"fs.s3a.endpoint": far.URL, "fs.s3a.endpoint.region": far.Region, "fs.s3a.path.style.access": "true",
		"fs.s3a.aws.credentials.provider":          "software.amazon.awssdk.auth.credentials.EnvironmentVariableCredentialsProvider",
		"fs.s3a.change.detection.version.required": "false",   // the objects are written as files, and so have no ETags
		"fs.s3a.input.stream.type":                 "classic", // the default stream needs them
	})
	if err == nil {
		s.java.Env = system.Env(far)
	}
	return err
}

// HadoopCat is `hadoop fs -cat` of a cached file, with the start of its JVM, in reads of buffer bytes.
func HadoopCat(name string, big rig.Dataset, buffer int) work.Row {
	row := hadoopRow(name, hadoop.Shell, func(ctx context.Context, s *hadoopSite) error { return s.cat(ctx, big.Objects[0], buffer) },
		score.Rate().In(byGateway).BesidePhase(byHDFS).AtLeast(0.9))
	row.Stored = []rig.Dataset{big}
	return row
}

func (s *hadoopSite) cat(ctx context.Context, o rig.Object, buffer int) error {
	want := crc32.NewIEEE()
	_, sumErr := io.Copy(want, o.Reader())
	_, err := s.java.Run(ctx, hadoop.FsShell, "-put", filepath.Join(s.Site.Bucket.Dir(), path.Dir(o.Key)), s.roots[byHDFS]+"/")
	if err := errors.Join(sumErr, err, s.Load(ctx, o.Key)); err != nil {
		return err
	}
	cat := func(phase string, to io.Writer) error {
		cmd := s.java.Command(ctx, hadoop.FsShell, fmt.Sprint("-Dio.file.buffer.size=", buffer), "-cat", s.roots[phase]+"/"+o.Key)
		cmd.Stdout = to
		return cmd.Run()
	}
	phases := []string{byGateway, byHDFS, byWebHDFS}
	for _, phase := range phases {
		got := crc32.NewIEEE()
		if err := cat(phase, got); err != nil || got.Sum32() != want.Sum32() {
			return errors.Join(fmt.Errorf("%s gives other bytes", phase), err)
		}
	}
	for _, phase := range slices.Repeat(phases, s.Runs()) {
		if err := s.Phase(phase).Measure(ctx, work.Bytes(o.Size), func() error { return cat(phase, nil) }); err != nil {
			return err
		}
	}
	return nil
}

// SparkQuery is a query over a table in 16 files of Parquet, in a Spark that is running.
func SparkQuery(rows int) work.Row {
	return hadoopRow("query", hadoop.Spark, func(ctx context.Context, s *hadoopSite) error { return s.query(ctx, rows) },
		score.Rate().In(byGateway).BesidePhase(byHDFS).AtLeast(1), score.Rate().In(byGateway).BesidePhase(byS3A).AtLeast(3))
}

func (s *hadoopSite) query(ctx context.Context, rows int) error {
	const (
		warmups = 3 // while the JVM compiles
		fill    = "INSERT OVERWRITE DIRECTORY '%s/table' USING parquet SELECT id %% 100 AS shop, xxhash64(id) AS item, rand(1) AS price FROM range(0, %d, 1, 16)"
		query   = "SELECT shop, count(*), max(item), max(price) FROM parquet.`%s/table` GROUP BY shop ORDER BY shop LIMIT 100"
	)
	spark, err := s.java.StartSpark(ctx)
	if err != nil {
		return err
	}
	s.Defer(spark.Close)
	s.WatchExternal("spark", spark.PID())
	for _, root := range []string{"file://" + s.Site.Bucket.Dir(), s.roots[byHDFS]} {
		if _, err := spark.SQL(fmt.Sprintf(fill, root, rows)); err != nil {
			return err
		}
	}
	if err := s.Run(ctx, "sync", "/"); err != nil {
		return err
	}
	var want string
	var run []work.Workload
	for _, phase := range []string{byGateway, byHDFS, byS3A} {
		run = append(run, func(ctx context.Context, t *work.Turn) error {
			return t.Phase(phase).Measure(ctx, work.Count(rows, "rows"), func() error {
				got, err := spark.SQL(fmt.Sprintf(query, s.roots[phase]))
				if want = cmp.Or(want, got); err == nil && got != want {
					err = fmt.Errorf("%s gives other rows", phase)
				}
				return err
			})
		})
	}
	return work.Steps(work.Untimed(work.Steps(slices.Repeat(run, warmups)...)), work.Steps(slices.Repeat(run, s.Runs())...))(ctx, s.Turn)
}
