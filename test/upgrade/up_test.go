package upgrade

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/launch/process"
	"millrace/test/harness"
)

// TestKillAndUpgradeUp starts `up` on the data directory of a release that was killed. Its cache is warm, and
// it uploads what was pending before it stops.
func TestKillAndUpgradeUp(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for _, release := range testenv.Releases() {
		t.Run(string(release[:7]), func(t *testing.T) {
			t.Parallel()
			released := binaryOf(t, release)
			server, want := testenv.StartS3(t), content("file", 700<<10)
			bucket, proxy := server.Bucket(t, "data"), testenv.Proxy(t, server.Endpoint)
			bucket.Put(t, "cached", want)
			flags, writesBack := []string{"--ufs-opt", "endpoint=" + proxy.Endpoint}, release.AtLeast(testenv.ThirdRelease)
			if writesBack {
				flags = append(flags, "--ufs-opt", "write=back")
			}
			up := harness.NewUp(process.Program{Binary: released, Env: server.Env()}, durableDir(t), bucket.URI(""), "", flags...)
			up.EndWith(t)
			run := func(args ...string) string {
				t.Helper()
				out, err := up.Run(bounded(t), args...)
				must.OK(t, err)
				return out
			}
			must.OK(t, up.Launch(bounded(t)))
			run("load", "/cached")
			if writesBack {
				proxy.Inject(func(_ *http.Request, op string) testenv.Fault { return testenv.Fault{Disconnect: op == testenv.OpPut} })
				file := filepath.Join(t.TempDir(), "file")
				must.OK(t, os.WriteFile(file, want, 0o600))
				run("put", file, "/pending")
			}
			up.Kill()

			proxy.Inject(nil)
			proxy.Reset()
			up.Use(os.Getenv(binaryEnv))
			must.OK(t, up.Launch(bounded(t)))
			if got := run("cat", "/cached"); got != string(want) {
				t.Errorf("%d bytes are read that are not the object's %d", len(got), len(want))
			}
			for _, r := range proxy.Requests() {
				if r.Op == testenv.OpGet && r.Path == "/"+bucket.Name+"/cached" && r.Bytes > 1 { // a probe reads one byte
					t.Errorf("what was cached is fetched again: %+v", r)
				}
			}
			must.OK(t, up.Terminate(waitTimeout))
			if !writesBack {
				return
			}
			if got := object(t, bucket, "pending"); got != string(want) {
				t.Errorf("the bucket has %d bytes that are not the %d written", len(got), len(want))
			}
		})
	}
}

func object(t *testing.T, b *testenv.Bucket, key string) string {
	t.Helper()
	out, err := b.S3.Client().GetObject(bounded(t), &s3.GetObjectInput{Bucket: &b.Name, Key: &key})
	must.OK(t, err)
	defer out.Body.Close()
	data, err := io.ReadAll(out.Body)
	must.OK(t, err)
	return string(data)
}
