package python

import (
	"os"
	"os/exec"
	"slices"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// run runs a script of testdata. Its first arguments are an empty directory, and the URI of a
// bucket of MinIO with the file f.
func run(t *testing.T, script string, args ...string) {
	t.Helper()
	bucket := testenv.StartMinIO(t).Bucket(t, "python")
	bucket.Put(t, "f", []byte("bytes"))
	cmd := exec.CommandContext(t.Context(), testenv.Python(t), append([]string{"-B", "testdata/" + script, t.TempDir(), bucket.URI("")}, args...)...)
	cmd.Env = slices.Concat(os.Environ(), bucket.S3.Env(), []string{"AWS_ENDPOINT_URL=" + bucket.S3.Endpoint, "PYTHONPATH=../../sdk/python/src"})
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestInstallWithAndWithoutGo(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	run(t, "install.py")
}

func TestCachesOfTheReleaseAreTakenOver(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	for _, release := range testenv.Releases()[1:] { // the first had no Python package
		t.Run(string(release[:7]), func(t *testing.T) {
			released, err := release.Binary(t.Context())
			must.OK(t, err)
			run(t, "takeover.py", string(release), released)
		})
	}
}
