package observe

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/testenv"
)

// archive is the content of a report by name, with profiles decompressed.
type archive map[string]string

func gunzip(t *testing.T, r io.Reader) io.Reader {
	t.Helper()
	z, err := gzip.NewReader(r)
	must.OK(t, err)
	return z
}

func unpack(t *testing.T, packed string) archive {
	t.Helper()
	files, r := archive{}, tar.NewReader(gunzip(t, strings.NewReader(packed)))
	for {
		head, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		must.OK(t, err)
		var content io.Reader = r
		if path.Ext(head.Name) == ".pprof" {
			content = gunzip(t, r)
		}
		b, err := io.ReadAll(content)
		must.OK(t, err)
		if path.Ext(head.Name) == ".json" && !json.Valid(b) {
			t.Errorf("%s is not JSON: %s", head.Name, b)
		}
		files[strings.TrimPrefix(head.Name, "millrace-debug/")] = string(b)
	}
}

func (a archive) has(t *testing.T, pattern, text string) {
	t.Helper()
	for name, content := range a {
		if ok, _ := path.Match(pattern, name); ok && strings.Contains(content, text) {
			return
		}
	}
	t.Errorf("no %s has %q; there are %q\n%s", pattern, text, slices.Sorted(maps.Keys(a)), a["missing.txt"])
}

func TestDebugCollectsEverythingButSecrets(t *testing.T) {
	t.Parallel()
	const (
		ofDaemon = "only-the-daemon-knows-this"
		ofFile   = "the-word-for-notifications"
		ofOption = "an-option-names-this-one"
		inURL    = "hunter2hunter2"
	)
	token, dir := security.NewToken(), t.TempDir()
	must.OK(t, os.WriteFile(dir+"/events", []byte(ofFile+"\n"), 0o600))
	shared := []string{"MILLRACE_MASTER_EVENTS_SECRET_FILE=" + dir + "/events", "PLAIN_NAME=" + ofOption}
	// The secrets are planted in names, which reach the configuration, the labels of metrics, the status and the logs.
	h := up(t, append([]string{"SOME_PASSWORD=" + ofDaemon, "MILLRACE_CLUSTER_INSTANCE=" + token + "." + ofDaemon}, shared...),
		"--cache", filepath.Join(dir, ofFile+"."+ofOption)+":256MiB")
	h.tool.Env = append(h.tool.Env, shared...)
	other := testenv.StartMemoryS3(t)
	other.SetBucket("other", testenv.NewKeys("key"))
	h.run(t, "ufs", "add", "/"+token, "s3://other", "--ufs-opt", "endpoint="+other.Endpoint,
		"--ufs-opt", "access_key_env=PLAIN_NAME", "--ufs-opt", "secret_key_env=PLAIN_NAME")
	h.run(t, "load", "/small")
	must.OK(t, os.WriteFile(h.Data+"/log", []byte("panic: https://ann:"+inURL+"@host/ "+ofFile+"\n"), 0o600))
	metrics, err := fetch(h.address(t, "worker", "http"), "/metrics")
	must.OK(t, err)
	for _, secret := range []string{ofDaemon, ofFile, ofOption, token} {
		if !strings.Contains(metrics, secret) {
			t.Fatalf("%s was not planted in the metrics", secret)
		}
	}

	file := filepath.Join(dir, "report.tar.gz")
	h.run(t, "debug", file, "--data-dir", h.Data, "--cpu-profile", "1s")
	files := unpack(t, read(t, file))
	for name, content := range files {
		for _, secret := range []string{ofDaemon, ofFile, ofOption, inURL, token, h.bucket.S3.SecretKey} {
			if strings.Contains(name+content, secret) {
				t.Errorf("%s has the secret %s", name, secret)
			}
		}
	}
	for _, role := range []string{"master", "worker", "mount", "gateway"} {
		files.has(t, role+"/*/metrics.txt", `millrace_ready{millrace_instance="REDACTED.REDACTED",role="`+role+`"} 1`)
		files.has(t, role+"/*/config.toml", "REDACTED.REDACTED")
		files.has(t, role+"/*/log.txt", "worker serves")
		files.has(t, role+"/*/goroutines.txt", "millrace/launch")
		files.has(t, role+"/*/heap.pprof", "inuse_space")
	}
	files.has(t, "*/*/cpu.pprof", "nanoseconds")
	files.has(t, "cluster/status.json", `"/REDACTED"`)
	files.has(t, "cluster/jobs.json", "/small")
	files.has(t, "host/doctor.json", "/dev/fuse")
	files.has(t, "host/mounts.txt", h.point)
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("others may read the report: %v, %v", info, err)
	}
	h.refuses(t, "exists", "debug", file)

	must.OK(t, h.Terminate(waitTimeout))
	h.tool.Env = append(h.tool.Env, "MILLRACE_CLIENT_RETRY_FOR=100ms")
	files = unpack(t, h.run(t, "debug", "-", "--data-dir", h.Data))
	files.has(t, "missing.txt", "the cluster: ")
	files.has(t, "host/logs"+h.Data+"/log.txt", "panic: https://REDACTED@host/ REDACTED")
}
