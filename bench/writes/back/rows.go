package back

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/internal/testenv"
)

const (
	threads      = 8
	temporaryRow = "temporary"
	// tempSuffix ends the keys of the files that are renamed, and the rename takes it away.
	tempSuffix = ".tmp"
)

// step is what a row does to the files below root.
type step func(ctx context.Context, t *turn, root string) error

// row is one workload and its targets.
type row struct {
	name, title string
	set         rig.Dataset
	count       int  // of operations; 0 if the rate is in MiB/s
	syncs       bool // it calls fsync
	serial      bool // it has one writer, so that peers, which may wait for the bucket each time, do a tenth
	minio       bool // the server is MinIO instead of versitygw

	existing              rig.Dataset // what the bucket has at first
	prepare, work, verify step        // work alone is timed; prepare may be nil

	flushed flushTarget
	counted []requestTarget
}

// flushTarget is the target of a row that is also timed until a flush returns.
type flushTarget struct {
	title     string  // empty if there is none
	fromStart bool    // the clock starts with the work, and not after it
	least     float64 // of the ratio to the bare client
}

// requestTarget bounds the requests of write=back.
type requestTarget struct {
	title     string
	operation string // empty: any
	about     string // a part of their keys
	most      int
}

func (r row) flushName() string { return r.name + " + flush" }

func rows(scale float64) []row {
	scaled := func(n, least int) int { return max(int(float64(n)*scale), least) }
	big, small, serial := rig.Big(1, int64(scaled(2048, 1))<<20), scaled(10000, threads), scaled(3000, 10)
	own := numbered(scaled(16000, threads), 0, func(i int) string { return fmt.Sprintf("%d/%05d", i%threads, i) })
	temporary := numbered(scaled(400, 2), 100<<10, func(i int) string { return fmt.Sprintf("%s/%05d.%[1]s", []string{"new", "old"}[i%2], i) })
	names := func(name string, work, verify step) row {
		return row{
			name: name, title: "8 threads in their own directories", set: own, count: len(own.Objects),
			prepare: write(threads, false), work: work, verify: verify,
		}
	}
	return []row{
		{
			name: "big", title: fmt.Sprintf("%d MiB with fsync", big.Bytes()>>20), set: big, syncs: true, minio: testenv.HasMinIO(),
			work: write(1, true), verify: compare, flushed: flushTarget{title: "from the close until flush returns", least: 0.8},
		},
		{
			name: "small", title: "files of 100 KiB, 8 writers", set: rig.Small(small, 100<<10), count: small,
			work: write(threads, false), verify: compare, flushed: flushTarget{"from the first create until flush returns", true, 0.6},
			counted: []requestTarget{{fmt.Sprintf("PUTs of %d files", small), "PutObject", "small/", small}},
		},
		{
			name: "tiny", title: "files of 4 KiB, one writer", set: rig.Small(serial, 4<<10), count: serial, serial: true,
			work: write(1, false), verify: compare,
		},
		{
			name: "append", title: "a line with fsync", count: serial, serial: true, syncs: true,
			work:   func(ctx context.Context, t *turn, root string) error { return rig.AppendLines(ctx, root, t.count) },
			verify: func(_ context.Context, t *turn, root string) error { return rig.CheckLines(root, t.count) },
		},
		names("rename", eachFile(rename), compare),
		names("unlink", eachFile(unix.Unlink), eachFile(wantMissing)),
		{
			name: temporaryRow, set: temporary, count: len(temporary.Objects), work: writeAndRename, verify: compare,
			existing: rig.Dataset{Objects: []rig.Object{{Key: "old/first", Size: 1}}},
			counted: []requestTarget{
				{title: "about temporary names in a new directory", about: ".new" + tempSuffix},
				{title: "about those in a directory of the bucket", about: ".old" + tempSuffix},
			},
		},
	}
}

// numbered returns n files of one size with temporary names.
func numbered(n int, size int64, key func(i int) string) (d rig.Dataset) {
	for i := range n {
		d.Objects = append(d.Objects, rig.Object{Key: key(i) + tempSuffix, Size: size})
	}
	return d
}

func write(writers int, fsync bool) step {
	return func(ctx context.Context, t *turn, root string) error { return t.set.Write(ctx, root, writers, fsync) }
}

func writeAndRename(ctx context.Context, t *turn, root string) error {
	for _, o := range t.set.Objects {
		if err := rig.Prepare(rig.Dataset{Objects: []rig.Object{o}}).Write(ctx, root, 1, false); err != nil {
			return err
		}
		if err := rename(filepath.Join(root, o.Key)); err != nil {
			return err
		}
	}
	return nil
}

// rename does without os.Rename, which would look the new name up once more.
func rename(path string) error { return unix.Rename(path, strings.TrimSuffix(path, tempSuffix)) }

func wantMissing(path string) error {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return errors.Join(errors.New("it should be gone"), err)
	}
	return nil
}

func eachFile(do func(path string) error) step {
	return func(ctx context.Context, t *turn, root string) error {
		return rig.EachFile(ctx, root, t.set.Dataset, do)
	}
}

// compare checks every byte of the set's files, under their final names.
func compare(ctx context.Context, t *turn, root string) error {
	open := func(ctx context.Context, key string) (rig.File, error) {
		return rig.Dir(root)(ctx, strings.TrimSuffix(key, tempSuffix))
	}
	return rig.ReadFiles(ctx, open, t.set.Dataset, threads, true)
}
