package mounter

import (
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/errs"
)

// bindTimeout is how long a standIn holds requests. A few calls, such as a rename out of the
// root, keep the root locked while their request is held, and so block the new mount.
const bindTimeout = 5 * time.Second

// standIn answers the kernel in place of a mount's dead process.
//
// Its answer is ESTALE. That makes the kernel walk the program's path once more, so a
// program sees no error if the new mount is in place by then. Therefore requests are
// held until release.
//
// But the kernel mounts nothing on a directory that a call has locked, and a lookup in the
// root locks the root. Such lookups get a true answer at once, which is valid for no time.
// The call then gives up the lock, and its next request is held like all others.
type standIn struct {
	volume Volume
	names  *client.Client
	device *os.File

	mu       sync.Mutex
	released bool
	held     []uint64 // one for each thread that waits, and the kernel's bounded read-ahead
}

// run answers until the device is closed or the mount is gone.
func (s *standIn) run(ctx context.Context) {
	buffer := make([]byte, requestBuffer)
	for {
		n, err := s.device.Read(buffer)
		if err != nil {
			return
		}
		s.answer(ctx, parseRequest(buffer[:n]))
	}
}

func (s *standIn) answer(ctx context.Context, r request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case r.op == opForget || r.op == opBatchForget || r.op == opInterrupt: // these take no answer
	case r.op == opFlush && s.volume.ReadOnly: // elsewhere close must fail: written bytes may be lost
		s.reply(r.id, 0, nil)
	case !s.released && !locksRoot(r):
		s.held = append(s.held, r.id)
	case !s.released && r.op == opLookup:
		s.lookUp(ctx, r)
	default:
		s.reply(r.id, unix.ESTALE, nil)
	}
}

func locksRoot(r request) bool {
	return r.node == rootNode && !slices.Contains([]uint32{opGetattr, opStatx, opStatfs, opOpendir}, r.op)
}

func (s *standIn) lookUp(ctx context.Context, r request) {
	ctx, cancel := context.WithTimeout(ctx, bindTimeout)
	defer cancel()
	node := 1<<63 | r.id // one that the kernel does not know yet
	switch e, err := s.names.Stat(ctx, path.Join(s.volume.Path, unix.ByteSliceToString(r.body)), client.StatOptions{}); {
	case errors.Is(err, errs.NotFound):
		s.reply(r.id, unix.ENOENT, nil)
	case err != nil:
		s.reply(r.id, unix.ESTALE, nil)
	case e.IsLink():
		s.reply(r.id, 0, expiredEntry(node, unix.S_IFLNK))
	case e.Dir:
		s.reply(r.id, 0, expiredEntry(node, unix.S_IFDIR))
	default:
		s.reply(r.id, 0, expiredEntry(node, unix.S_IFREG))
	}
}

// release answers what was held, and holds nothing from now on.
func (s *standIn) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range s.held {
		s.reply(id, unix.ESTALE, nil)
	}
	s.released, s.held = true, nil
}

func (s *standIn) reply(id uint64, errno unix.Errno, body []byte) {
	_, _ = s.device.Write(message(id, -int32(errno), body)) // the program may be gone
}
