package work

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"millrace/bench/rig"
	"millrace/bench/system"
)

// Threads are those of a data loader, and of the workloads on names.
const Threads = 8

// Read reads every file of a set whole, on each reading host. The bare client downloads them.
type Read struct {
	Set      rig.Dataset
	Threads  int  // 0: one
	Piece    int  // bytes of each read; 0: readSize
	Shuffled bool // in another order each time; else in order, after listing the top directory
	// Unchecked compares only the lengths: a checksum would hide the differences between systems
	// that read at the speed of memory. Compare should follow.
	Unchecked bool
}

// Epoch reads a set as a training job does.
func Epoch(d rig.Dataset) Workload { return Read{Set: d, Threads: Threads, Shuffled: true}.Do }

// InOrder reads a set with one thread.
func InOrder(d rig.Dataset) Workload { return Read{Set: d}.Do }

// Do is the workload.
func (r Read) Do(ctx context.Context, t *Turn) error {
	if t.Bare != nil {
		return download(ctx, t, r.Set)
	}
	got, amount := make([][]extent, len(t.Roots)), Size(r.Set)
	amount.N *= float64(len(t.Roots))
	for i := range got {
		got[i] = t.extents(r.Set, r.Shuffled)
	}
	err := t.Measure(ctx, amount, func() error {
		return Each(ctx, len(got), len(got), func(ctx context.Context, _, host int) error { return r.onHost(ctx, t.Roots[host], got[host]) })
	})
	if err != nil || r.Unchecked {
		return err
	}
	return t.sums.verify(slices.Concat(got...))
}

// extents returns one for each object, whose checksum is to be filled in.
func (t *Turn) extents(d rig.Dataset, shuffled bool) (all []extent) {
	for _, o := range d.Objects {
		all = append(all, whole(o))
	}
	if shuffled {
		t.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	}
	return all
}

func (r Read) onHost(ctx context.Context, root string, files []extent) error {
	if !r.Shuffled && len(files) > 1 {
		if _, err := os.ReadDir(filepath.Join(root, r.Set.Name)); err != nil {
			return err
		}
	}
	buffers := make([][readSize]byte, max(r.Threads, 1))
	return Each(ctx, len(files), len(buffers), func(ctx context.Context, thread, i int) error {
		return withFile(filepath.Join(root, files[i].object.Key), func(fd int) error {
			var to io.Writer = &files[i]
			if r.Unchecked {
				to = io.Discard
			}
			return copyExactly(to, descriptor{fd, ctx.Err}, files[i].n, buffers[thread][:cmp.Or(r.Piece, readSize)])
		})
	})
}

// download is the bare client's counterpart of all workloads that read contents.
func download(ctx context.Context, t *Turn, d rig.Dataset) error {
	if !t.Bare.Downloads {
		return t.Measure(ctx, Size(d), func() error { return t.Bare.Read(ctx, d, t.Bare.Connections) })
	}
	if err := t.Measure(ctx, Size(d), func() error { return t.Bare.Download(ctx, d, t.Dir, t.Bare.Connections) }); err != nil {
		return err
	}
	return compare(ctx, t.Dir, d, "")
}

// Random reads n pages of 4 KiB of the set's first file, and that in several passes.
func Random(d rig.Dataset, n, threads, passes int) Workload {
	o := d.Objects[0]
	n = min(n, int(o.Size/page/2))
	return func(ctx context.Context, t *Turn) error {
		pages := t.random.Perm(int(o.Size / page))[:n]
		return t.Measure(ctx, Count(n*passes, "reads"), func() error {
			return Each(ctx, threads*passes, threads, func(ctx context.Context, _, i int) error {
				i %= threads
				return withFile(t.Path(o.Key), func(fd int) error { return readPages(ctx, fd, pages[i*n/threads:(i+1)*n/threads]) })
			})
		})
	}
}

// Tar archives a set of files of one size into a pipe: to /dev/null, GNU tar would not read them.
func Tar(d rig.Dataset) Workload {
	return func(ctx context.Context, t *Turn) error {
		if t.Bare != nil {
			return download(ctx, t, d)
		}
		var got []extent
		err := t.Measure(ctx, Size(d), func() error {
			cmd := exec.CommandContext(ctx, "tar", "-c", "-f", "-", "-C", t.Roots[0], d.Name)
			cmd.Stderr = os.Stderr
			out, err := cmd.StdoutPipe()
			if err != nil {
				return err
			}
			if err := cmd.Start(); err != nil {
				return err
			}
			got, err = readArchive(out, d.Objects[0].Size)
			_, _ = io.Copy(io.Discard, out) // lets tar finish
			return errors.Join(err, cmd.Wait())
		})
		return cmp.Or(err, wantFiles(len(got), len(d.Objects)), t.sums.verify(got))
	}
}

func readArchive(r io.Reader, size int64) (got []extent, err error) {
	for archive, buf := tar.NewReader(r), make([]byte, readSize); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return got, nil
		} else if err != nil {
			return nil, err
		}
		if h.Typeflag == tar.TypeReg {
			e := whole(rig.Object{Key: h.Name, Size: size})
			if err := copyExactly(&e, archive, size, buf); err != nil {
				return nil, fmt.Errorf("%s: %w", h.Name, err)
			}
			got = append(got, e)
		}
	}
}

// Load fills the cache by the system's own command. The bare client does one half of that, and
// the local disk the other: it writes as many bytes, with fsync.
func Load(d rig.Dataset) Workload {
	return func(ctx context.Context, t *Turn) error {
		switch {
		case t.Bare != nil:
			return download(ctx, t, d)
		case t.Name == system.LocalDisk:
			return t.Measure(ctx, Size(d), func() error { return rig.WriteFile(ctx, filepath.Join(t.Dir, "written"), d.Bytes()) })
		case t.Load == nil:
			return errors.New("it has no command that fills its cache")
		}
		if err := t.Measure(ctx, Size(d), func() error { return t.Load(ctx, d.Name) }); err != nil {
			return err
		}
		return Compare(d)(ctx, t)
	}
}

// Warm brings a set into the cache: by the system's own command, or else by reading it.
func Warm(d rig.Dataset) Workload {
	return func(ctx context.Context, t *Turn) error {
		if t.Load != nil {
			return t.Load(ctx, d.Name)
		}
		return Untimed(Epoch(d))(ctx, t)
	}
}
