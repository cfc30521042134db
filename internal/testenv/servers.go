package testenv

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// KMSKey is the name of the key that the server of StartMinIO has for SSE-KMS.
const KMSKey = "test-key"

// StartMinIO starts a MinIO of the test's own, as StartS3 does versitygw.
func StartMinIO(tb testing.TB) *S3 {
	tb.Helper()
	Require(tb, MinIO)
	return forTest(tb, LaunchMinIO)
}

// HasMinIO reports whether LaunchMinIO finds the program.
func HasMinIO() bool {
	_, err := condaBinary(string(MinIO))
	return err == nil
}

// LaunchMinIO starts a MinIO, as LaunchS3 does versitygw.
func LaunchMinIO(ctx context.Context, dir string) (*S3Process, error) {
	ports, err := freePorts(ctx, 1)
	if err != nil {
		return nil, err
	}
	s, address := newS3(), loopback(ports[0])
	return s.serve(ctx, MinIO, dir, address, []string{"server", "--quiet", "--address", address, filepath.Join(dir, "data")},
		"MINIO_ROOT_USER="+s.AccessKey, "MINIO_ROOT_PASSWORD="+s.SecretKey, "MINIO_UPDATE=off", "MINIO_BROWSER=off",
		"MINIO_KMS_SECRET_KEY="+KMSKey+":"+base64.StdEncoding.EncodeToString([]byte(s.SecretKey[:32])))
}

// StartSeaweedFS starts a SeaweedFS of the test's own, as StartS3 does versitygw.
func StartSeaweedFS(tb testing.TB) *S3 {
	tb.Helper()
	Require(tb, SeaweedFS)
	return forTest(tb, launchSeaweedFS)
}

func launchSeaweedFS(ctx context.Context, dir string) (*S3Process, error) {
	s := newS3()
	keys := filepath.Join(dir, "keys.json")
	text := fmt.Sprintf(`{"identities":[{"name":"test","credentials":[{"accessKey":%q,"secretKey":%q}],"actions":["Admin"]}]}`, s.AccessKey, s.SecretKey)
	if err := os.WriteFile(keys, []byte(text), 0o600); err != nil {
		return nil, err
	}
	flags := []string{"s3.port", "s3.port.grpc", "master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc"}
	ports, err := freePorts(ctx, len(flags))
	if err != nil {
		return nil, err
	}
	args := []string{
		"-logtostderr", "server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none",
		"-master.volumeSizeLimitMB=256", "-volume.max=10000", "-volume.preStopSeconds=0", // each bucket takes volumes of its own
		"-filer", "-filer.localSocket=" + filepath.Join(dir, "f"),
		"-s3", "-s3.port.iceberg=0", "-s3.localSocket=" + filepath.Join(dir, "s"), "-s3.config=" + keys,
	}
	for i, name := range flags {
		args = append(args, fmt.Sprintf("-%s=%d", name, ports[i]))
	}
	return s.serve(ctx, SeaweedFS, dir, loopback(ports[0]), args)
}

// forTest runs a server until the test ends.
func forTest(tb testing.TB, launch func(ctx context.Context, dir string) (*S3Process, error)) *S3 {
	tb.Helper()
	// The context of the test ends before its cleanups run, and a server that
	// is gone by then would disturb theirs.
	p, err := launch(context.WithoutCancel(tb.Context()), tb.TempDir())
	if err != nil {
		tb.Fatalf("start the S3 server: %v", err)
	}
	tb.Cleanup(func() {
		if err := p.Stop(); err != nil {
			tb.Errorf("stop the S3 server: %v", err)
		}
	})
	return p.S3
}

func newS3() *S3 {
	return &S3{AccessKey: "MR" + rand.Text(), SecretKey: rand.Text() + rand.Text(), Region: "us-east-1"}
}

// serve starts a server, and returns when it stores objects.
func (s *S3) serve(ctx context.Context, program Need, dir, address string, args []string, env ...string) (*S3Process, error) {
	binary, err := condaBinary(string(program))
	if err != nil {
		return nil, err
	}
	s.Endpoint = "http://" + address
	p, err := startProcess(ctx, binary, args, append(env, "HOME="+dir, "TMPDIR="+dir))
	if err != nil {
		return nil, err
	}
	p.grace = 0 // its data is of no use after a stop, and SeaweedFS takes long to stop
	out := &S3Process{S3: s, process: p}
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	err = p.until(ctx, "storing", func(ctx context.Context) (bool, error) {
		_ = s.CreateBucket(ctx, "ready") // the PUT tells
		_, err := s.PutObject(ctx, "ready", "ready", strings.NewReader("ready"))
		return err == nil, nil
	})
	if err != nil {
		_ = out.Stop() // the first error says more
		return nil, err
	}
	return out, nil
}

// condaBinary finds a program that `make tools` installs from conda-forge, or one in PATH.
func condaBinary(name string) (string, error) {
	if path, ok := findTool(filepath.Join(name, "bin", name)); ok {
		return path, nil
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf("%s is neither in .tools nor in PATH: `make test-full` installs it if micromamba is there", name)
	}
	return path, nil
}

// Program returns the path of a client program, such as rclone, and is Require for it.
func Program(tb testing.TB, name string) string {
	tb.Helper()
	path, err := condaBinary(name)
	Need(name).require(tb, err)
	return path
}
