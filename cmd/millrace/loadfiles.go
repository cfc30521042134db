package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"millrace/client"
)

// listFiles opens the files that hold lists: on this host, or by a URI through the cluster.
type listFiles struct {
	stdin   io.Reader
	connect func() (*client.Client, error)

	cluster *client.Client // connected for the first URI
}

func (f *listFiles) close() error {
	if f.cluster == nil {
		return nil
	}
	return f.cluster.Close()
}

// open opens a file, a URI, or for "-" the standard input.
func (f *listFiles) open(ctx context.Context, name string) (io.ReadCloser, error) {
	switch {
	case name == "-":
		return io.NopCloser(f.stdin), nil
	case isURI(name):
		return f.openURI(ctx, name)
	}
	file, err := os.Open(name)
	if err != nil {
		return nil, errors.Unwrap(err) // without the name, which is said once
	}
	return file, nil
}

func (f *listFiles) openURI(ctx context.Context, uri string) (_ io.ReadCloser, err error) {
	if f.cluster == nil {
		if f.cluster, err = f.connect(); err != nil {
			return nil, err
		}
	}
	bound, err := f.cluster.ListUFS(ctx)
	if err != nil {
		return nil, err
	}
	p, err := inNamespace(uri, bound)
	if err != nil {
		return nil, err
	}
	file, err := f.cluster.Open(ctx, p)
	if err != nil {
		return nil, err
	}
	at := readerAtFunc(func(p []byte, off int64) (int, error) { return file.ReadAtContext(ctx, p, off) })
	return clusterFile{bufio.NewReaderSize(io.NewSectionReader(at, 0, file.Size()), 1<<20), file}, nil
}

type clusterFile struct {
	io.Reader
	io.Closer
}

type readerAtFunc func(p []byte, off int64) (int, error)

func (f readerAtFunc) ReadAt(p []byte, off int64) (int, error) { return f(p, off) }

// openPart opens a data file of an S3 Inventory: a copy that was downloaded with its
// manifest.json, or else the object itself.
func (f *listFiles) openPart(ctx context.Context, manifest, bucket, key string) (io.ReadCloser, error) {
	if manifest != "-" && !isURI(manifest) {
		for _, dir := range []string{"../data", "data", "."} { // the first is the layout of the bucket
			r, err := f.open(ctx, filepath.Join(filepath.Dir(manifest), dir, path.Base(key)))
			if !errors.Is(err, fs.ErrNotExist) {
				return r, err
			}
		}
	}
	r, err := f.openURI(ctx, "s3://"+bucket+"/"+key)
	if err != nil {
		return nil, fmt.Errorf("put it next to manifest.json, since it cannot be read from the bucket %.63q: %w", bucket, err)
	}
	return r, nil
}
