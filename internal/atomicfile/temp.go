package atomicfile

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"golang.org/x/sys/unix"
)

// Temporary names are a prefix, random letters, and a suffix. Those of earlier
// releases have no suffix, and nobody holds a lock on their files.
const (
	tempPrefix = ".millrace-get-"
	tempSuffix = ".part"
	tempRandom = 12
)

// staleAfter is the age at which a temporary file counts as abandoned if locks cannot tell.
const staleAfter = time.Hour

func tempName(dir string) string {
	return filepath.Join(dir, tempPrefix+rand.Text()[:tempRandom]+tempSuffix)
}

// createTemp creates and locks a file with a temporary name.
func createTemp(dir string, perm fs.FileMode) (f *os.File, name string, err error) {
	for {
		name = tempName(dir)
		f, err = os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
		if errors.Is(err, fs.ErrExist) {
			continue
		}
		if err != nil {
			return nil, "", err
		}
		locked := tryLock(f)
		if _, err := os.Lstat(name); locked && !errors.Is(err, fs.ErrNotExist) {
			return f, name, nil
		}
		_ = f.Close() // another Writer removed it before it was locked
	}
}

// tryLock locks a file until it is closed, and returns false if another process has the
// lock. On a file system without locks it returns true.
func tryLock(f *os.File) bool {
	return !errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// removeStale removes the temporary files that dead processes left in dir, once for each
// directory.
func (w *Writer) removeStale(dir string) {
	w.mu.Lock()
	known := w.cleaned.Contains(dir)
	w.cleaned.Add(dir, struct{}{})
	w.mu.Unlock()
	if known {
		return
	}
	d, err := os.Open(dir)
	if err != nil {
		return // Create will report the error
	}
	defer d.Close()
	temp := regexp.MustCompile(`^` + regexp.QuoteMeta(tempPrefix) + `[A-Z2-7]{12}(` + regexp.QuoteMeta(tempSuffix) + `)?$`)
	for {
		const some = 1024
		names, err := d.Readdirnames(some)
		for _, name := range names {
			if m := temp.FindStringSubmatch(name); m != nil {
				removeAbandoned(filepath.Join(dir, name), m[1] != "", w.staleAfter)
			}
		}
		if err != nil || len(names) == 0 {
			return
		}
	}
}

// removeAbandoned removes a temporary file unless it is still being written. locked says
// that its writer would hold a lock; otherwise its age decides.
func removeAbandoned(name string, locked bool, staleAfter time.Duration) {
	f, err := os.OpenFile(name, os.O_WRONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return
	}
	defer f.Close()
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return
	}
	var st unix.Stat_t
	if unix.Fstat(int(f.Fd()), &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFREG {
		return
	}
	// Use the ctime: the mtime may already be that of the source.
	since := time.Since(time.Unix(st.Ctim.Unix()))
	if err == nil && locked || since > staleAfter {
		_ = os.Remove(name) // the next one tries again
	}
}
