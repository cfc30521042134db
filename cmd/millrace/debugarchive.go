package main

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"millrace/internal/redact"
)

// debugArchive writes a bug report's files, and notes what could not be collected. It
// removes secrets from all names and texts. It is safe for concurrent use.
type debugArchive struct {
	secrets *redact.Secrets // complete before the first file is added

	mu      sync.Mutex
	zip     *gzip.Writer
	tar     *tar.Writer
	err     error
	missing []string
}

func newDebugArchive(w io.Writer, secrets *redact.Secrets) *debugArchive {
	zip := gzip.NewWriter(w)
	return &debugArchive{secrets: secrets, zip: zip, tar: tar.NewWriter(zip)}
}

// add writes a file, or notes that it is missing because of failed.
func (d *debugArchive) add(name string, content []byte, failed error) {
	if failed != nil {
		d.miss(name, failed)
		return
	}
	if !strings.HasSuffix(name, ".pprof") { // a profile has function names and counts, and no data
		content = d.secrets.Clean(content)
	}
	head := &tar.Header{Name: "millrace-debug/" + string(d.secrets.Clean([]byte(name))), Mode: 0o600, Size: int64(len(content)), ModTime: time.Now().Truncate(time.Second)}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err == nil {
		d.err = d.tar.WriteHeader(head)
	}
	if d.err == nil {
		_, d.err = d.tar.Write(content)
	}
}

// miss notes that something could not be collected, unless why is nil.
func (d *debugArchive) miss(what string, why error) {
	if why == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.missing = append(d.missing, string(d.secrets.Clean([]byte(what+": "+why.Error()))))
}

// finish ends the archive, after the last call of add or miss.
func (d *debugArchive) finish() error {
	if slices.Sort(d.missing); len(d.missing) > 0 {
		d.add("missing.txt", []byte(strings.Join(d.missing, "\n")+"\n"), nil)
	}
	if d.err != nil {
		return d.err
	}
	return errors.Join(d.tar.Close(), d.zip.Close())
}
