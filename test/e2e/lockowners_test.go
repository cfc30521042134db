package e2e_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
)

// walIndexHasOneMount makes SQLite's calls for two hosts that have connected at the same moment.
func walIndexHasOneMount(a, b *site) {
	type connection struct{ db, log, index *os.File }
	connect := func(s *site) connection {
		c := connection{s.open("db", os.O_RDWR, ""), s.open("db-wal", os.O_RDWR, ""), s.open("db-shm", os.O_RDWR, "")}
		s.ok(lockRange(c.db, unix.F_RDLCK, 1<<30+2, 510))
		s.reads(c.log, "old")
		return c
	}
	a.sh(`printf old | tee db db-wal > db-shm`)
	first, neighbor, remote := connect(a), connect(a), connect(b)
	a.ok(errors.Join(lockRange(first.index, unix.F_RDLCK, 128, 1), lockRange(neighbor.index, unix.F_WRLCK, 120, 1)))
	a.fails(lockRange(first.index, unix.F_RDLCK, 120, 1), unix.EAGAIN)
	a.ok(errors.Join(lockRange(first.index, unix.F_UNLCK, 0, 0), lockRange(first.db, unix.F_RDLCK, 1<<30, 1), lockRange(first.db, unix.F_UNLCK, 1<<30, 1)))
	a.fails(lockRange(remote.index, unix.F_RDLCK, 128, 1), unix.EAGAIN)
	a.fails(lockRange(remote.db, unix.F_RDLCK, 1<<30, 1), unix.EAGAIN)

	for _, f := range []*os.File{neighbor.db, neighbor.log, neighbor.index} {
		a.write(f, "not synced")
	}
	a.ok(remote.log.Chown(os.Getuid(), os.Getgid()))
	a.ok(errors.Join(lockRange(neighbor.index, unix.F_UNLCK, 0, 0), lockRange(remote.index, unix.F_RDLCK, 128, 1)))
	for _, f := range []*os.File{remote.db, remote.log, remote.index} {
		b.reads(f, "not synced")
	}
}

func walOfTwoMounts(a, b *site) {
	script, err := filepath.Abs("testdata/wal.py")
	a.ok(err)
	a.sh(`python3 "$1" "$PWD" "$2"`, script, b.path(""))
}

// locksEndWithTheirProcess has a process lock descriptors that outlive it.
func locksEndWithTheirProcess(a, b *site) {
	a.sh(`echo text | tee near far > kept`)
	locker := exec.CommandContext(a.t.Context(), "python3", "-c", `
import ctypes, fcntl, struct
ctypes.CDLL(None).prctl(0x59616d61, ctypes.c_long(-1))  # PR_SET_PTRACER_ANY, for a mount that is not root
fcntl.lockf(3, fcntl.LOCK_SH)
fcntl.lockf(4, fcntl.LOCK_SH)
fcntl.fcntl(5, fcntl.F_OFD_SETLK, struct.pack("hhqqi4x", fcntl.F_RDLCK, 0, 0, 0, 0))
fcntl.flock(5, fcntl.LOCK_SH)`)
	for _, name := range []string{"near", "far", "kept"} {
		locker.ExtraFiles = append(locker.ExtraFiles, a.open(name, os.O_RDONLY, ""))
	}
	a.ok(locker.Run())
	a.ok(lockRange(a.open("near", os.O_RDWR, ""), unix.F_WRLCK, 0, 0))
	far, kept := b.open("far", os.O_RDWR, ""), b.open("kept", os.O_RDWR, "")
	must.Eventually(a.t, "another mount gets the lock", func() bool { return lockRange(far, unix.F_WRLCK, 0, 0) == nil })
	a.fails(lockRange(kept, unix.F_WRLCK, 0, 0), unix.EAGAIN)
	a.fails(tryLock(kept, unix.LOCK_EX), unix.EWOULDBLOCK)
}
