package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"millrace/client"
	"millrace/internal/testenv"
	"millrace/test/opener"
)

// way is how a writer reaches the cluster.
type way interface {
	// write writes data at off and closes the file. Without keep the file begins empty.
	write(ctx context.Context, path string, data []byte, off int64, keep bool) error
	rename(ctx context.Context, from, to string) error
	remove(ctx context.Context, path string) error
}

// startWriters makes n teams of writers, with one for write=through, one for write=back and one for
// the native under-store. Every second team has a mount of its own, where that can be.
func (w *world) startWriters(ctx context.Context, n int, secure bool) (err error) {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	if err := w.bindWritable(ctx, secure); err != nil {
		return err
	}
	if w.opener, err = opener.Start(ctx); err != nil {
		return err
	}
	noFUSE := testenv.Fuse.Missing()
	if noFUSE != nil {
		w.log.Say("NO WRITERS ON MOUNTS: %v", noFUSE)
	}
	for i := range n {
		name, by, mounted := fmt.Sprint("sdk-", i), backWay(bySDK{w.admin}), i%2 == 1 && noFUSE == nil
		if mounted {
			m, err := w.cluster.AddMount()
			if err != nil {
				return err
			}
			w.mounts = append(w.mounts, m)
			if err := w.begin(ctx, m); err != nil {
				return err
			}
			name, by = m.Name, byMount{m.MountPoint, w.opener}
		}
		w.writers = append(w.writers, &writer{name: name, way: by, s3: w.s3, files: map[string][]version{}})
		w.nativeWriters = append(w.nativeWriters, &nativeWriter{
			name: "native-" + name, dir: native, large: segmentSize, way: by, inSteps: mounted, read: w.readNative, files: map[string][]byte{},
		})
		if err := w.addBackWriter(ctx, "back-"+name, by, mounted, i%4 >= 2); err != nil {
			return err
		}
	}
	return w.startLockers(ctx)
}

// bindWritable binds the under-stores of the writers.
func (w *world) bindWritable(ctx context.Context, secure bool) error {
	for _, path := range []string{written, back} {
		if _, err := w.s3.PutObject(ctx, bucket, path[1:]+"/first", strings.NewReader("a prefix is there by its objects")); err != nil {
			return err
		}
	}
	steps := [][]string{
		{"ufs", "add", written, "s3://" + bucket + written, "--ufs-opt", "write=through"},
		{"ufs", "add", back, "s3://" + bucket + back, "--ufs-opt", "write=back", "--ufs-opt", "copies=3"},
		{"ufs", "add", native, "native:", "--ufs-opt", "copies=3", "--ufs-opt", "encode_after=" + encodeAfter},
	}
	if secure {
		for _, path := range []string{written, back, native} {
			steps = append(steps, []string{"access", "grant", "mounts", "write", path})
		}
	}
	return w.runAll(ctx, steps...)
}

type bySDK struct{ client *client.Client }

func (s bySDK) write(ctx context.Context, path string, data []byte, off int64, keep bool) error {
	f, err := s.client.OpenWriter(ctx, path, client.WriteOptions{Keep: keep})
	if err != nil {
		return err
	}
	defer f.Abort()
	if _, err := f.WriteAt(data, off); err != nil {
		return err
	}
	return f.Close()
}

func (s bySDK) openLog(ctx context.Context, path string) (logFile, error) {
	return s.client.OpenWriter(ctx, path, client.WriteOptions{Keep: true})
}

func (s bySDK) rename(ctx context.Context, from, to string) error {
	_, err := s.client.Rename(ctx, from, to, client.RenameOptions{})
	return err
}

func (s bySDK) remove(ctx context.Context, path string) error {
	return s.client.Remove(ctx, path, client.RemoveOptions{})
}

func (s bySDK) mkdir(ctx context.Context, path string) error {
	_, err := s.client.Mkdir(ctx, path, client.MkdirOptions{})
	return err
}

func (s bySDK) rmdir(ctx context.Context, path string) error {
	return s.client.Remove(ctx, path, client.RemoveOptions{Dir: true})
}

type byMount struct {
	point  string
	opener opener.Process
}

func (m byMount) write(_ context.Context, path string, data []byte, off int64, keep bool) error {
	flags := os.O_WRONLY
	if !keep {
		flags |= os.O_CREATE | os.O_TRUNC
	}
	f, err := m.opener.Open(m.point+path, flags)
	if err != nil {
		return err
	}
	return errors.Join(f.Pwrite(data, off), f.Close())
}

func (m byMount) openLog(_ context.Context, path string) (logFile, error) {
	return m.opener.Open(m.point+path, os.O_WRONLY|os.O_APPEND)
}

func (m byMount) rename(_ context.Context, from, to string) error {
	return os.Rename(m.point+from, m.point+to)
}

func (m byMount) remove(_ context.Context, path string) error { return os.Remove(m.point + path) }

func (m byMount) mkdir(_ context.Context, path string) error { return os.Mkdir(m.point+path, 0o755) }

func (m byMount) rmdir(_ context.Context, path string) error { return syscall.Rmdir(m.point + path) }
