package s3clients_test

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// objects writes what is in the bucket into a file, for the scripts.
func (w *world) objects(t *testing.T) string {
	t.Helper()
	all := map[string][2]any{}
	pages := awss3.NewListObjectsV2Paginator(w.S3.Client(), &awss3.ListObjectsV2Input{Bucket: aws.String(w.Name)})
	for pages.HasMorePages() {
		page, err := pages.NextPage(t.Context())
		must.OK(t, err)
		for _, o := range page.Contents {
			if strings.HasPrefix(*o.Key, "many/") { // they are only listed
				all[*o.Key] = [2]any{}
				continue
			}
			got, err := w.S3.Client().GetObject(t.Context(), &awss3.GetObjectInput{Bucket: aws.String(w.Name), Key: o.Key})
			must.OK(t, err)
			sum := sha256.New()
			n, err := io.Copy(sum, got.Body)
			must.OK(t, err)
			must.OK(t, got.Body.Close())
			all[*o.Key] = [2]any{n, hex.EncodeToString(sum.Sum(nil))}
		}
	}
	text, err := json.Marshal(all)
	must.OK(t, err)
	file := filepath.Join(t.TempDir(), "objects.json")
	must.OK(t, os.WriteFile(file, text, 0o600))
	return file
}

// clientEnv is the environment in which people's programs run: their own keys for S3, and
// one variable more.
func clientEnv(w *world, home, objects string) []string {
	return []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + home, "LANG=C.UTF-8",
		"PYTEST_DISABLE_PLUGIN_AUTOLOAD=1", "OPENBLAS_NUM_THREADS=1", // both would only slow the start
		"AWS_ACCESS_KEY_ID=AKIAEXAMPLE", "AWS_SECRET_ACCESS_KEY=their-own", "AWS_REGION=us-east-1", "AWS_DEFAULT_REGION=us-east-1",
		"AWS_EC2_METADATA_DISABLED=true", "AWS_ENDPOINT_URL_S3=" + w.gateway, "OBJECTS=" + objects,
		// What would go beyond this host, because a program does not read the variable, ends at
		// the gateway, which is no proxy.
		"HTTP_PROXY=" + w.gateway, "HTTPS_PROXY=" + w.gateway, "NO_PROXY=127.0.0.1,localhost",
		"http_proxy=" + w.gateway, "https_proxy=" + w.gateway, "no_proxy=127.0.0.1,localhost",
		"ORIGIN=" + w.S3.Endpoint, "ORIGIN_KEY=" + w.S3.AccessKey, "ORIGIN_SECRET=" + w.S3.SecretKey,
	}
}

// testPrograms runs programs that know nothing of Millrace.
func testPrograms(t *testing.T, b *testenv.Bucket) {
	interpreter := testenv.Python(t)
	w := newWorldOver(t, b)
	home := t.TempDir()
	env := clientEnv(w, home, w.objects(t))
	run := func(t *testing.T, args ...string) string {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 3*waitTimeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, interpreter, args...)
		cmd.Env, cmd.Dir = env, "testdata"
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return string(out)
	}
	for _, script := range []string{"read_boto3.py", "read_pyarrow.py"} {
		t.Run(strings.TrimSuffix(strings.TrimPrefix(script, "read_"), ".py"), func(t *testing.T) {
			run(t, script)
		})
	}
	t.Run("aws", func(t *testing.T) {
		testmode.Long(t)
		awsCommand := func(args ...string) string { return run(t, append([]string{"-m", "awscli"}, args...)...) }
		if out := awsCommand("s3", "ls", "s3://bucket/tree/"); !strings.Contains(out, "PRE b/") || !strings.Contains(out, " a-b\n") {
			t.Errorf("ls: %s", out)
		}
		dir := filepath.Join(home, "synced")
		awsCommand("s3", "sync", "s3://bucket/tree", dir)
		if got, err := os.ReadFile(filepath.Join(dir, "b/c/3")); string(got) != "tree/b/c/3" || err != nil {
			t.Errorf("sync: %q, %v", got, err)
		}
		large := filepath.Join(home, "large")
		awsCommand("s3", "cp", "s3://bucket/data/large", large)
		if got, err := os.ReadFile(large); len(got) != 3_200_000 || err != nil {
			t.Errorf("cp: %d bytes, %v", len(got), err)
		}
	})
}
