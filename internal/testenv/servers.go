package testenv

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"millrace/internal/daemon"
)

// KMSKey is the name of the key that the server of StartMinIO has for SSE-KMS.
const KMSKey = "test-key"

// StartMinIO starts a MinIO of the test's own, as StartS3 does versitygw.
func StartMinIO(tb testing.TB) *S3 {
	tb.Helper()
	Require(tb, MinIO)
	s, dir := newS3(), tb.TempDir()
	address := loopback(freePort(tb))
	s.serve(tb, "minio", dir, address, []string{"server", "--quiet", "--address", address, filepath.Join(dir, "data")},
		"MINIO_ROOT_USER="+s.AccessKey, "MINIO_ROOT_PASSWORD="+s.SecretKey, "MINIO_UPDATE=off", "MINIO_BROWSER=off",
		"MINIO_KMS_SECRET_KEY="+KMSKey+":"+base64.StdEncoding.EncodeToString([]byte(s.SecretKey[:32])))
	return s
}

// StartSeaweedFS starts a SeaweedFS of the test's own, as StartS3 does versitygw.
func StartSeaweedFS(tb testing.TB) *S3 {
	tb.Helper()
	Require(tb, SeaweedFS)
	s, dir := newS3(), tb.TempDir()
	keys := filepath.Join(dir, "keys.json")
	text := fmt.Sprintf(`{"identities":[{"name":"test","credentials":[{"accessKey":%q,"secretKey":%q}],"actions":["Admin"]}]}`, s.AccessKey, s.SecretKey)
	if err := os.WriteFile(keys, []byte(text), 0o600); err != nil {
		tb.Fatal(err)
	}
	port := freePort(tb)
	args := []string{
		"-logtostderr", "server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none",
		"-master.volumeSizeLimitMB=256", "-volume.max=10000", "-volume.preStopSeconds=0", // each bucket takes volumes of its own
		"-filer", "-filer.localSocket=" + filepath.Join(dir, "f"),
		"-s3", "-s3.port=" + strconv.Itoa(port), "-s3.port.iceberg=0", "-s3.localSocket=" + filepath.Join(dir, "s"), "-s3.config=" + keys,
	}
	for _, name := range []string{"master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc", "s3.port.grpc"} {
		args = append(args, fmt.Sprintf("-%s=%d", name, freePort(tb)))
	}
	s.serve(tb, "weed", dir, loopback(port), args)
	return s
}

func newS3() *S3 {
	return &S3{AccessKey: "MR" + rand.Text(), SecretKey: rand.Text() + rand.Text(), Region: "us-east-1"}
}

func freePort(tb testing.TB) int {
	tb.Helper()
	l, err := new(net.ListenConfig).Listen(tb.Context(), "tcp", loopback(0))
	if err == nil {
		err = daemon.Release(tb.Context(), l)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return l.Addr().(*net.TCPAddr).Port //nolint:forcetypeassert // it is TCP
}

// serve runs a server until the test ends, and returns when it stores objects.
func (s *S3) serve(tb testing.TB, program, dir, address string, args []string, env ...string) {
	tb.Helper()
	binary, err := condaBinary(program)
	if err != nil {
		tb.Fatal(err)
	}
	s.Endpoint = "http://" + address
	p, err := startProcess(context.WithoutCancel(tb.Context()), binary, args, append(env, "HOME="+dir, "TMPDIR="+dir))
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		s.transport.CloseIdleConnections()
		if !p.Running() {
			tb.Errorf("%s has ended: %v\n%s", program, p.Ended(), p.output)
		}
		_ = p.Terminate(0) // its data is of no more use, and SeaweedFS takes long to stop
	})
	ctx, cancel := context.WithTimeout(tb.Context(), startLimit)
	defer cancel()
	err = p.until(ctx, "storing", func(ctx context.Context) (bool, error) {
		_ = s.CreateBucket(ctx, "ready") // the PUT tells
		_, err := s.PutObject(ctx, "ready", "ready", strings.NewReader("ready"))
		return err == nil, nil
	})
	if err != nil {
		tb.Fatal(err)
	}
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
