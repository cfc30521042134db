package observe

import (
	"slices"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

func TestWorkerOfTheFirstRelease(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	released, err := testenv.FirstRelease.Binary(t.Context())
	must.OK(t, err)
	bucket := newBucket(t)
	c, err := harness.New(harness.Config{
		Binary: binary, Dir: t.TempDir(), Masters: 1, Workers: 1, Cache: "256MiB",
		Env: slices.Concat(bucket.S3.Env(), []string{"HOME=" + t.TempDir()}),
	})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, c.Close()) })
	c.Workers()[0].Use(released)
	must.OK(t, c.Start(bounded(t)))
	_, err = c.Run(bounded(t), "ufs", "add", "/", bucket.URI(""), "--ufs-opt", "endpoint="+bucket.S3.Endpoint)
	must.OK(t, err)
	spans, env := startCollector(t)
	mount, err := c.AddMount()
	must.OK(t, err)
	mount.Setenv(env...)
	must.OK(t, mount.Start())
	must.OK(t, mount.Ready(bounded(t)))

	events := follow(t, mount.MountPoint, "-o", "json")
	read(t, mount.MountPoint+"/big")
	awaitObject(t, events.StdoutFile(), "path", "/big", "result", "ok", "source", "worker")
	spans.await(t, "> millrace-mount: request read$")

	out, err := c.Run(bounded(t), "debug", "-", "--only", "worker", "--cpu-profile", "0s")
	must.OK(t, err)
	files := unpack(t, out)
	files.has(t, "worker/*/metrics.txt", "millrace_worker_page_misses_total")
	files.has(t, "missing.txt", "log.txt: it runs an older version")
}
