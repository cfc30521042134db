package s3clients_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// s3aJars returns the directory with the jars of Hadoop's S3A.
func s3aJars(t *testing.T) string {
	t.Helper()
	testenv.Require(t, testenv.HadoopFS) // Java and Maven
	pom, err := os.ReadFile("s3a/pom.xml")
	must.OK(t, err)
	dir, err := testenv.Jars(t.Context(), "s3a", pom)
	must.OK(t, err)
	return dir
}

// s3aShell returns a function that runs `hadoop fs` on a world's gateway.
func s3aShell(t *testing.T, jars string, w *world) func(args ...string) (string, error) {
	t.Helper()
	home, options := t.TempDir(), testenv.JVMOptions(t, jars)
	conf := &strings.Builder{}
	for name, value := range map[string]string{
		"fs.s3a.endpoint": w.gateway, "fs.s3a.endpoint.region": "us-east-1", "fs.s3a.path.style.access": "true",
		"fs.s3a.connection.ssl.enabled": "false", "fs.s3a.access.key": "AKIAEXAMPLE", "fs.s3a.secret.key": "their-own",
		"hadoop.tmp.dir": home, "fs.s3a.multipart.size": "5M", "fs.s3a.multipart.threshold": "5M",
		"fs.s3a.aws.credentials.provider": "org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider",
	} {
		fmt.Fprintf(conf, "<property><name>%s</name><value>%s</value></property>", name, value)
	}
	must.OK(t, os.WriteFile(filepath.Join(home, "core-site.xml"), []byte("<configuration>"+conf.String()+"</configuration>"), 0o600))
	return func(args ...string) (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, "java", slices.Concat(options, []string{
			"-XX:+UseSerialGC", "--add-opens=java.base/java.lang=ALL-UNNAMED", "-cp", jars + "/*:" + home, "org.apache.hadoop.fs.FsShell",
		}, args)...)
		cmd.Env = clientEnv(w, home, "")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
}

// testS3A reads with Hadoop's client, which Spark, Hive and Trino have as well.
func testS3A(t *testing.T, b *testenv.Bucket) {
	testmode.Long(t)
	jars := s3aJars(t)
	w := newWorldOver(t, b)
	shell, home := s3aShell(t, jars, w), t.TempDir()
	if out, err := shell("-ls", "-R", "s3a://bucket/tree"); err != nil || !strings.Contains(out, "s3a://bucket/tree/b/c/3") {
		t.Errorf("ls: %v\n%s", err, out)
	}
	large := filepath.Join(home, "large")
	out, err := shell("-get", "s3a://bucket/data/large", large)
	if got, _ := os.ReadFile(large); err != nil || len(got) != 3_200_000 {
		t.Errorf("get: %d bytes, %v\n%s", len(got), err, out)
	}
	if out, err := shell("-touchz", "s3a://bucket/new"); err == nil || !strings.Contains(out, "read-only") {
		t.Errorf("touchz: %v\n%s", err, out)
	}
}

// TestS3AWrites has a client that signs its chunks, and that copies a new file into its place.
func TestS3AWrites(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	jars := s3aJars(t)
	w, directory := newWritableWorld(t)
	tree, data := t.TempDir(), strings.Repeat("0123456", 1<<20)
	must.OK(t, os.WriteFile(filepath.Join(tree, "f"), []byte(data), 0o600))
	out, err := s3aShell(t, jars, w)("-put", tree, "s3a://directory/tree")
	names, _ := os.ReadDir(filepath.Join(directory, "tree"))
	if got, _ := os.ReadFile(filepath.Join(directory, "tree/f")); err != nil || string(got) != data || len(names) != 1 {
		t.Errorf("put: %v, %d bytes, %v\n%s", names, len(got), err, out)
	}
}
