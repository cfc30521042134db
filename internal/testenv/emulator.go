package testenv

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
)

// Emulator is a process that has one bucket of Azure or Google Cloud Storage.
type Emulator struct {
	// URL is where it listens, and URI names the bucket.
	URL, URI string
	// Options reach the bucket at its URL, or at one that leads there. Env has the variables that they name.
	Options func(url string) map[string]string
	Env     []string

	process *process
	client  *http.Client
	// How a plain client reaches an object.
	upload   func(key string) (method, target string)
	download func(key string) (target string)
	// amend adds what the emulator lacks of the service's documented behavior.
	amend func(emulator http.Handler) http.Handler
}

// launchEmulator runs a program of .tools.
func launchEmulator(ctx context.Context, tool, dir string, args func(host, port string) []string, env ...string) (*Emulator, error) {
	program, ok := findTool(tool)
	if !ok {
		return nil, fmt.Errorf("there is no .tools/%s, which `make tools` installs", tool)
	}
	ports, err := freePorts(ctx, 1)
	if err != nil {
		return nil, err
	}
	address := loopback(ports[0])
	host, port, _ := net.SplitHostPort(address)
	e := &Emulator{URL: "http://" + address, client: &http.Client{Transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64}}}
	if e.process, err = startProcess(context.WithoutCancel(ctx), program, args(host, port), append(env, "HOME="+dir, "PATH="+os.Getenv("PATH"))); err != nil {
		return nil, err
	}
	e.process.grace = 0
	ctx, cancel := context.WithTimeout(ctx, 2*startLimit)
	defer cancel()
	return e.orStop(e.process.until(ctx, "listening", func(ctx context.Context) (bool, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		return err == nil && conn.Close() == nil, nil
	}))
}

func (e *Emulator) orStop(err error) (*Emulator, error) {
	if err != nil {
		return nil, errors.Join(err, e.Stop())
	}
	return e, nil
}

// PID returns that of the process.
func (e *Emulator) PID() int { return e.process.PID() }

// Stop ends the process, whose objects are lost.
func (e *Emulator) Stop() error {
	e.client.CloseIdleConnections()
	return e.process.end()
}

// Put stores an object by one request.
func (e *Emulator) Put(ctx context.Context, key string, body io.Reader, size int64) error {
	method, target := e.upload(key)
	return e.do(ctx, method, e.URL+target, http.Header{"X-Ms-Blob-Type": {"BlockBlob"}}, body, size, io.Discard)
}

// Get copies n bytes of an object, or with 0 all, from the emulator's URL or one that leads there. It is
// fs.ErrNotExist if there is none.
func (e *Emulator) Get(ctx context.Context, url, key string, off, n int64, to io.Writer) error {
	header := make(http.Header)
	if n > 0 {
		header.Set("Range", fmt.Sprintf("bytes=%d-%d", off, off+n-1))
	}
	return e.do(ctx, http.MethodGet, url+e.download(key), header, nil, 0, to)
}

func (e *Emulator) do(ctx context.Context, method, url string, header http.Header, body io.Reader, size int64, to io.Writer) error {
	r, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return err
	}
	r.Header, r.ContentLength = header, size
	answer, err := e.client.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	switch {
	case answer.StatusCode == http.StatusNotFound:
		return fs.ErrNotExist
	case answer.StatusCode/100 != 2:
		return fmt.Errorf("%s %s: %s", method, r.URL.Path, answer.Status)
	}
	_, err = io.Copy(to, answer.Body)
	return err
}
