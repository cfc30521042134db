// Package sendfile has the kernel send bytes of cached files, which then do not pass
// through this process.
//
// The kernel sends no copy: until the peer has taken the bytes, the socket refers to the
// pages in which the file is cached. Whoever sends from a file that its worker may take
// back meanwhile asks Keeps first.
package sendfile

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// LargestFolio is the longest piece, in bytes, in which a kernel with pages of 4 KiB
// caches a file. All of them lie at multiples of their length.
const LargestFolio = 2 << 20

// Keeps reports whether bytes that wait in a socket stay as they are when the cached file
// is given back, whose blocks have that many bytes. The worker may then punch its blocks:
// folios that are dropped whole keep their bytes, but of one that is cut the kernel clears
// what is punched, also for the socket.
func Keeps(blockSize int64) bool {
	return os.Getpagesize() == 4<<10 && blockSize%LargestFolio == 0
}

// sequentialFrom is the length from which ranges are mostly read in sequence. They are left to the
// kernel's own read-ahead, whose large folios are cheaper to send.
const sequentialFrom = 512 << 10

// Prefetch has the kernel begin to read a short range of a file that will be sent soon.
func Prefetch(from int, off, n int64) {
	if n < sequentialFrom {
		_ = unix.Fadvise(from, off, n, unix.FADV_WILLNEED) // only advice
	}
}

// Load is Prefetch that waits for the disk. Send would hold up all others on its socket meanwhile.
func Load(from int, off, n int64) {
	if n < sequentialFrom {
		Prefetch(from, off, n)
		var last [1]byte
		_, _ = unix.Pread(from, last[:], off+n-1) // Send meets the error again
	}
}

// Send sends up to n bytes of the file from, at off, to the socket to, as many as it takes
// without waiting, and moves off behind them. If these are fewer than n, the error says why:
// unix.EAGAIN if the socket is full, io.ErrUnexpectedEOF if the file is shorter. Those for
// which IsOfSocket is false are the file's.
func Send(to, from int, off *int64, n int) (sent int, err error) {
	for sent < n {
		k, err := unix.Sendfile(to, from, off, n-sent)
		switch {
		case k > 0:
			sent += k
		case errors.Is(err, unix.EINTR):
		case err == nil:
			return sent, io.ErrUnexpectedEOF
		default:
			return sent, err
		}
	}
	return sent, nil
}

// IsOfSocket reports whether an error of Send is the socket's: it is full, or the connection is
// over.
func IsOfSocket(err error) bool {
	return errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EPIPE) || errors.Is(err, unix.ECONNRESET) || errors.Is(err, unix.ENOTCONN)
}
