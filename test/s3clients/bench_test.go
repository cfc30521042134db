package s3clients_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testenv"
)

// loadEnv makes this program send requests instead of running tests, so that what is
// measured is the server alone: "URL REQUESTS CONNECTIONS RANGE", where each request asks
// for the next range of so many bytes; 0: for the whole object. If the URL has a verb for a
// number, each request is for another object.
const loadEnv = "MILLRACE_S3_LOAD"

// sendLoad is the process that asks.
func sendLoad(args string) error {
	var url string
	var requests, connections int
	var length int64
	if _, err := fmt.Sscan(args, &url, &requests, &connections, &length); err != nil {
		return err
	}
	transport := &http.Transport{MaxIdleConnsPerHost: connections, DisableCompression: true, ReadBufferSize: 256 << 10}
	order := rand.New(rand.NewPCG(1, 2)).Perm(requests)
	var next atomic.Int64
	var group sync.WaitGroup
	failed := make(chan error, connections)
	for range connections {
		group.Go(func() {
			buf := make([]byte, 1<<20)
			for i := next.Add(1) - 1; i < int64(requests); i = next.Add(1) - 1 {
				target := url
				if strings.Contains(url, "%") {
					target = fmt.Sprintf(url, order[i])
				}
				req, err := http.NewRequestWithContext(context.Background(), http.MethodGet, target, http.NoBody)
				if err == nil && length > 0 {
					req.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", i*length, (i+1)*length-1))
				}
				if err == nil {
					err = drain(transport, req, buf)
				}
				if err != nil {
					failed <- err
					return
				}
			}
		})
	}
	group.Wait()
	close(failed)
	return <-failed
}

func drain(transport *http.Transport, req *http.Request, buf []byte) error {
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	n, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, resp.Body, buf)
	if err == nil && (resp.StatusCode/100 != 2 || n != resp.ContentLength) {
		err = fmt.Errorf("%s with %d bytes", resp.Status, n)
	}
	return err
}

// measure has another process send requests, and reports what they cost this one.
func measure(b *testing.B, url string, requests, connections int, length int64) {
	b.Helper()
	cmd := exec.CommandContext(b.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), loadEnv+"="+fmt.Sprintln(url, requests, connections, length))
	cmd.Stderr = os.Stderr
	before := cpuTime(b)
	began := time.Now()
	must.OK(b, cmd.Run())
	b.ReportMetric(float64((cpuTime(b)-before).Microseconds())/float64(requests), "cpu-us/request")
	b.ReportMetric(float64(time.Since(began).Microseconds())/float64(requests), "us/request")
}

func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var u unix.Rusage
	must.OK(b, unix.Getrusage(unix.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkFirst reads small cached objects once each, in random order, and then a second time,
// and reports what that costs the process that is the whole cluster.
func BenchmarkFirst(b *testing.B) {
	const objects, size = 2000, 100 << 10
	w := newWorld(b, func(bucket *testenv.Bucket) {
		bucket.PutMany(b, objects, func(i int) (string, []byte) { return fmt.Sprintf("small/%05d", i), make([]byte, size) })
	})
	id, err := w.client.SubmitLoad(b.Context(), []string{"/"})
	must.OK(b, err)
	for job, err := range w.client.WatchJob(b.Context(), id) {
		must.OK(b, err)
		_ = job
	}
	address, err := w.cluster.up.Lookup("gateway", "s3")
	must.OK(b, err)
	for _, pass := range []string{"first", "second"} {
		cmd := exec.CommandContext(b.Context(), os.Args[0])
		cmd.Env = append(os.Environ(), loadEnv+"="+fmt.Sprintln("http://"+address+"/bucket/small/%05d", objects, 4, 0))
		cmd.Stderr = os.Stderr
		before := cpuTimeOf(b, w.cluster.up.PID())
		must.OK(b, cmd.Run())
		b.ReportMetric(float64((cpuTimeOf(b, w.cluster.up.PID())-before).Microseconds())/objects, pass+"-cpu-us/request")
	}
}

// cpuTimeOf returns what all threads of a process have used.
func cpuTimeOf(b *testing.B, pid int) (sum time.Duration) {
	b.Helper()
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	must.OK(b, err)
	for _, name := range threads {
		text, err := os.ReadFile(name)
		if err != nil {
			continue // it has ended
		}
		var ran int64
		_, err = fmt.Sscan(string(text), &ran)
		must.OK(b, err)
		sum += time.Duration(ran)
	}
	return sum
}

// plainServer serves a directory with net/http, by sendfile.
func plainServer(b *testing.B, dir string) string {
	b.Helper()
	var lc net.ListenConfig
	l, err := lc.Listen(b.Context(), "tcp", "127.0.0.1:0")
	must.OK(b, err)
	srv := &http.Server{Handler: http.FileServer(http.Dir(dir)), ReadHeaderTimeout: time.Minute}
	go func() { _ = srv.Serve(l) }()
	b.Cleanup(func() { srv.Close() })
	return "http://" + l.Addr().String()
}

// BenchmarkWarm reads cached objects through the gateway and, beside it, the same files
// through plain net/http.
func BenchmarkWarm(b *testing.B) {
	const small, large = 100 << 10, 1 << 30
	w := newWorld(b, func(bucket *testenv.Bucket) {
		bucket.Put(b, "small", make([]byte, small))
		bucket.Put(b, "large", make([]byte, large))
	})
	dir := b.TempDir()
	for name, size := range map[string]int64{"small": small, "large": large} {
		must.OK(b, os.WriteFile(filepath.Join(dir, name), make([]byte, size), 0o600))
	}
	servers := map[string]string{"gateway": w.gateway + "/bucket", "nethttp": plainServer(b, dir)}
	for _, round := range []int{0, 1, 2} { // beside each other: the machine is not always the same
		for _, name := range []string{"gateway", "nethttp"} {
			b.Run("100KiB/"+name+"/"+strconv.Itoa(round), func(b *testing.B) {
				measure(b, servers[name]+"/small", 5000, 1, 0)
			})
			b.Run("1GiB/"+name+"/"+strconv.Itoa(round), func(b *testing.B) {
				measure(b, servers[name]+"/large", 8, 8, large/8)
			})
		}
	}
}
