package jobfiles

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/google/renameio/v2"
	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/internal/vfs"
)

const (
	// maxContent bounds a file when it is unpacked.
	maxContent = 64 << 20
	// keptFree is what stays free of a file system, or an eighth of a small one.
	keptFree = 64 << 20
)

var validName = regexp.MustCompile(`^(list|(part|index)\.[0-9A-Za-z]{1,64})\.[0-9a-f]{32}$`)

// Dir is the directory in which one master has its files. It is made for the first one.
type Dir string

func (d Dir) path(name string) (string, error) {
	if !validName.MatchString(name) {
		return "", errs.E(errs.Invalid, "", "", fmt.Errorf("%.100q is no name of a file of load jobs", name))
	}
	return filepath.Join(string(d), name), nil
}

// Read returns a file as it is on the disk.
func (d Dir) Read(name string) ([]byte, error) {
	p, err := d.path(name)
	if err != nil {
		return nil, err
	}
	packed, err := os.ReadFile(p)
	return packed, errs.Wrap(err, "", "")
}

// Write returns when a file is on the disk.
func (d Dir) Write(name string, packed []byte) error {
	p, err := d.path(name)
	if err != nil {
		return err
	}
	if err := d.prepare(len(packed)); err != nil {
		return err
	}
	if err := renameio.WriteFile(p, packed, 0o600, renameio.WithTempDir(string(d))); err != nil {
		return err
	}
	return vfs.OS().SyncDir(string(d))
}

// prepare makes sure that the directory is there and has space for so many bytes.
func (d Dir) prepare(n int) error {
	err := os.Mkdir(string(d), 0o700)
	if err == nil {
		err = vfs.OS().SyncDir(filepath.Dir(string(d)))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(string(d), &st); err != nil {
		return errs.Wrap(err, "check free space of", string(d))
	}
	if unit := uint64(st.Bsize); st.Bavail*unit < uint64(n)+min(keptFree, st.Blocks*unit/8) {
		return errs.E(errs.NoSpace, "write to", string(d), errors.New("the master's disk is nearly full")).WithHint("free space on it")
	}
	return nil
}

// size returns the space that the files take whose names begin so.
func (d Dir) size(prefix string) (sum int64) {
	const least = 64 << 10              // so that their number is bounded, too
	entries, _ := os.ReadDir(string(d)) // whoever writes finds out what is wrong
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), prefix) {
			continue
		}
		if info, err := e.Info(); err == nil {
			sum += max(info.Size(), least)
		}
	}
	return sum
}

// sweep removes the files that keep does not want, which is told their age.
func (d Dir) sweep(now time.Time, keep func(name string, age time.Duration) bool) error {
	entries, err := os.ReadDir(string(d))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if info, gone := e.Info(); gone == nil && !keep(e.Name(), now.Sub(info.ModTime())) {
			err = errors.Join(err, os.Remove(filepath.Join(string(d), e.Name())))
		}
	}
	return err
}

func pack(content []byte) ([]byte, error) {
	var b bytes.Buffer
	w, err := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(content)
	err = errors.Join(err, w.Close())
	return b.Bytes(), err
}

func unpack(packed []byte) (content []byte, err error) {
	r, err := gzip.NewReader(bytes.NewReader(packed))
	if err == nil {
		content, err = io.ReadAll(io.LimitReader(r, maxContent+1))
	}
	if err != nil || len(content) > maxContent {
		return nil, errs.E(errs.Corrupt, "", "", err)
	}
	return content, nil
}
