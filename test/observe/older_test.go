package observe

import (
	"slices"
	"testing"

	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/cluster"
)

func TestWorkerOfTheFirstRelease(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	released, err := testenv.FirstRelease.Binary(t.Context())
	must(t, err)
	bucket := newBucket(t)
	c, err := cluster.New(cluster.Config{
		Binary: binary, Dir: t.TempDir(), Masters: 1, Workers: 1, Cache: "256MiB",
		Env: slices.Concat(bucket.S3.Env(), []string{"HOME=" + t.TempDir()}),
	})
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	c.Workers()[0].Use(released)
	must(t, c.Start(bounded(t)))
	_, err = c.Run(bounded(t), "ufs", "add", "/", bucket.URI(""), "--ufs-opt", "endpoint="+bucket.S3.Endpoint)
	must(t, err)
	spans, env := startCollector(t)
	mount, err := c.AddMount()
	must(t, err)
	mount.Setenv(env...)
	must(t, mount.Start())
	must(t, mount.Ready(bounded(t)))

	events := follow(t, mount.Point(), "-o", "json")
	read(t, mount.Point()+"/big")
	awaitObject(t, events.stdout, "path", "/big", "result", "ok", "source", "worker")
	spans.await(t, "> millrace-mount: request read$")

	out, err := c.Run(bounded(t), "debug", "-", "--only", "worker", "--cpu-profile", "0s")
	must(t, err)
	files := unpack(t, out)
	files.has(t, "worker/*/metrics.txt", "millrace_worker_page_misses_total")
	files.has(t, "missing.txt", "log.txt: it runs an older version")
}
