package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"strconv"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
)

// MmapCommand is the first argument that makes this program one of the processes of Mmap.
const MmapCommand = "mmap-reader"

// Mmap has that many processes map the set's first file, privately and without advice, and each
// read its own share in order, as the ranks of a job load their parts of a checkpoint.
func Mmap(d rig.Dataset, processes int) Workload {
	return func(ctx context.Context, t *Turn) error {
		if t.Bare != nil {
			return download(ctx, t, d)
		}
		self, err := os.Executable()
		if err != nil {
			return err
		}
		o, got := d.Objects[0], make([]extent, processes)
		err = t.Measure(ctx, Bytes(o.Size), func() error {
			return Each(ctx, processes, processes, func(ctx context.Context, _, i int) error {
				from, to := o.Size*int64(i)/int64(processes), o.Size*int64(i+1)/int64(processes)
				got[i].span = span{o, from, to - from}
				cmd := exec.CommandContext(ctx, self, MmapCommand, t.Path(o.Key), strconv.FormatInt(from, 10), strconv.FormatInt(to, 10))
				cmd.Stderr = os.Stderr
				out, err := cmd.Output()
				if err == nil {
					_, err = fmt.Sscan(string(out), &got[i].crc)
				}
				return err
			})
		})
		return cmp.Or(err, t.sums.verify(got))
	}
}

// MmapReader prints the CRC-32 of a range of a file.
func MmapReader(_ context.Context, args []string) error {
	if len(args) != 3 {
		return errors.New("want FILE FROM TO")
	}
	from, fromErr := strconv.Atoi(args[1])
	to, toErr := strconv.Atoi(args[2])
	if err := errors.Join(fromErr, toErr); err != nil {
		return err
	}
	f, err := os.Open(args[0])
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	data, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(os.Stdout, crc32.ChecksumIEEE(data[from:to]))
	return errors.Join(err, unix.Munmap(data))
}
