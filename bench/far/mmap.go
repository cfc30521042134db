package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"strconv"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// mmapCommand, as the first argument, makes this program one of the processes of mmap.
const mmapCommand = "mmap-reader"

// mmap has that many processes map the whole file, privately and without advice, and each
// read its own share in order, as the ranks of a job load their parts of a checkpoint.
func mmap(processes int64) work {
	return func(ctx context.Context, t *turn) (func() error, error) {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		o, got := t.set.Objects[0], make([]extent, processes)
		g, ctx := errgroup.WithContext(ctx)
		for i := range processes {
			from, to := o.Size*i/processes, o.Size*(i+1)/processes
			got[i] = extent{object: o, off: from, n: to - from}
			g.Go(func() error {
				cmd := exec.CommandContext(ctx, self, mmapCommand, t.path(o), strconv.FormatInt(from, 10), strconv.FormatInt(to, 10))
				cmd.Stderr = os.Stderr
				out, err := cmd.Output()
				if err == nil {
					_, err = fmt.Sscan(string(out), &got[i].crc)
				}
				return err
			})
		}
		return func() error { return verifyExtents(got) }, g.Wait()
	}
}

// mmapReader prints the CRC-32 of a range of a file.
func mmapReader(_ context.Context, args []string) error {
	if len(args) != 4 {
		return errors.New("want FILE FROM TO")
	}
	from, fromErr := strconv.Atoi(args[2])
	to, toErr := strconv.Atoi(args[3])
	if err := errors.Join(fromErr, toErr); err != nil {
		return err
	}
	f, err := os.Open(args[1])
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
