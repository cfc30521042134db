package e2e_test

import (
	"cmp"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestFilesAreWritten(t *testing.T) {
	t.Parallel()
	onEachStore(t, map[string]func(*site){
		"changes": filesChange, "mapped": mappingsWrite, "appends": appendsStayWhole, "redirect": redirectionCommitsOnce,
		"killed": killedWriterLeavesItsBytes, "readers": oldReadersSeeNoMix, "outside": outsideReplacement,
		"mounts": twoMountsWrite, "uncommitted": uncommittedFilesHaveNames, "rename": openFilesAreRenamed,
		"unlink": openFilesAreRemoved, "tree": busyTreeIsRenamed, "replace": replacedUnderReaders,
		"identity": filesStayThemselves, "attributes": attributesChange, "users": otherUsersWrite, "refusals": someCallsAreRefused,
		"links": linksToDirectoriesStayLinks, "lock-counter": lockedCounterLosesNothing, "lock-names": locksBelongToFiles,
		"flock-reader": readersCountUnderFlock, "lock-replaced": replacedObjectsAreLocked, "queue": long(queueIsListedWhole),
		"lock-failure": locksOutliveFailedCommits, "lock-waiters": lockWaitersEnd,
	}, "--mount-opt", "allow_other")
}

func filesChange(s *site) {
	f := s.create("f", "ab")
	_, err := f.WriteAt([]byte("yz"), 4)
	s.ok(err)
	s.reads(f, "ab\x00\x00yz")
	s.ok(f.Sync())
	s.has("f", "ab\x00\x00yz")
	s.write(f, "cd")
	s.ok(unix.Fallocate(int(f.Fd()), 0, 0, 9))
	s.ok(unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 1, 1))
	s.ok(f.Close())
	s.has("f", "a\x00cdyz\x00\x00\x00")
	s.ok(os.Truncate(s.path("f"), 1))
	s.has("f", "a")
	s.open("f", os.O_WRONLY|os.O_APPEND|os.O_SYNC, "b")
	s.has("f", "ab")
	s.ok(unix.Mknod(s.path("node"), unix.S_IFREG|0o644, 0))
	s.has("node", "")
}

func mappingsWrite(s *site) {
	f := s.create("f", "....")
	m, err := unix.Mmap(int(f.Fd()), 0, 4, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	s.ok(err)
	s.copyInKernel(m[0:1], []byte("a"))
	s.ok(unix.Msync(m, unix.MS_SYNC))
	s.has("f", "a...")
	s.copyInKernel(m[1:2], []byte("b"))
	s.ok(f.Close())
	s.ok(s.stores("f", "ab.."))
	s.copyInKernel(m[2:3], []byte("c"))
	s.ok(unix.Munmap(m))
	eventually(s.t, "the end of the mapping commits", func() error { return s.stores("f", "abc.") })
}

func appendsStayWhole(s *site) {
	s.sh(`for c in a b c d; do
			head -c 900000 /dev/zero | tr '\0' $c > "$T/$c"; echo >> "$T/$c"
			(for i in 1 2 3; do dd if="$T/$c" bs=1M >> log; done) &
		done; wait
		sort log | cmp - <(cat "$T"/{a,b,c,d}{,,})`)
	s.allStored()
}

// pause runs a script, and returns when its shell waits behind it.
func (s *site) pause(script string) *exec.Cmd {
	s.t.Helper()
	cmd := s.command(script + "; echo; read")
	_, err := cmd.StdinPipe()
	s.ok(err)
	out, err := cmd.StdoutPipe()
	s.ok(err)
	s.ok(cmd.Start())
	s.t.Cleanup(func() { _ = cmd.Wait() }) // the test's end kills it
	_, err = out.Read(make([]byte, 1))
	s.ok(err)
	return cmd
}

func redirectionCommitsOnce(s *site) {
	s.sh(`echo old > f; echo hi > f; touch marker; echo old > emptied; : > emptied`)
	s.has("emptied", "")
	s.has("marker", "")
	s.has("f", "hi\n")
	s.pause(`exec 7> f; /bin/true`)
	s.ok(s.stores("f", "hi\n"))
}

func killedWriterLeavesItsBytes(s *site) {
	s.seed("old", "f")
	cmd := s.pause(`exec 7>&1 > f; printf half; echo() { /bin/echo >&7; }`)
	s.ok(s.stores("f", "old"))
	s.ok(cmd.Process.Kill())
	_ = cmd.Wait() // it was killed
	s.has("f", "half")
}

func oldReadersSeeNoMix(s *site) {
	old, next := strings.Repeat("o", 6<<20), strings.Repeat("n", 7<<20)
	s.seed(old, "cold")
	s.ok(s.create("cached", old).Close())
	eventually(s.t, "the writer is gone, also from children that other tests are starting", func() error {
		_, err := unix.Getxattr(s.path("cached"), "user.millrace.version", nil)
		return err
	})
	for _, name := range []string{"cold", "cached"} {
		r := s.open(name, os.O_RDONLY, "")
		w := s.open(name, os.O_WRONLY, next)
		first := make([]byte, 10)
		_, err := io.ReadFull(r, first)
		s.ok(cmp.Or(err, sameText(name, first, old[:10])))
		s.ok(w.Close())
		s.has(name, next)
		want := old[10:]
		rest, err := io.ReadAll(r)
		if err != nil {
			s.fails(err, unix.ESTALE)
			want = want[:len(rest)]
		}
		s.ok(sameText(name, rest, want))
	}
}

func outsideReplacement(s *site) {
	s.seed("old", "appended", "changed", "whole")
	appended, whole := s.open("appended", os.O_WRONLY|os.O_APPEND, "+"), s.create("whole", "ours")
	changed, exclusive := s.open("changed", os.O_WRONLY, "+"), s.open("exclusive", os.O_WRONLY|os.O_CREATE|os.O_EXCL, "ours")
	for _, name := range []string{"appended", "changed", "whole", "exclusive", "unknown"} {
		s.plant(name, "theirs")
	}
	s.fails(changed.Sync(), unix.ESTALE)
	s.has("changed", "theirs")
	s.fails(changed.Close(), unix.ESTALE)
	s.has("changed", "theirs")
	s.ok(appended.Close())
	s.has("appended", "theirs+")
	s.fails(exclusive.Close(), unix.EEXIST)
	s.has("exclusive", "theirs")
	s.ok(whole.Close())
	s.has("whole", "ours")
	s.ok(s.open("unknown", os.O_WRONLY|os.O_CREATE|os.O_APPEND, "+").Close())
	s.has("unknown", "theirs+")
}

func twoMountsWrite(s *site) {
	other := s.mountAgain("")
	first := s.create("f", "the first")
	other.lacks("f")
	second := other.create("f", "second")
	s.ok(errors.Join(first.Close(), second.Close()))
	other.has("f", "second")
	eventually(s.t, "the last close wins", func() error { return s.shows("f", "second") })
	other.lacks("g")
	s.ok(os.Rename(s.path("f"), s.path("g")))
	eventually(s.t, "the rename is seen", func() error { return other.shows("g", "second") })
	s.open("lock", os.O_WRONLY|os.O_CREATE|os.O_EXCL, "")
	_, err := os.OpenFile(other.path("lock"), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	s.fails(err, unix.EEXIST)
}

func filesStayThemselves(s *site) {
	s.sh(`echo a > f; number=$(stat -c %i f)
		echo b >> f; echo c > f; chmod 600 f; mv f g
		test "$(stat -c %i g)" = $number; test "$(ls -i)" = "$number g"
		echo c > f; test "$(stat -c %i f)" != $number; touch lock`)
	s.ok(unix.Flock(int(s.open("lock", os.O_RDONLY, "").Fd()), unix.LOCK_EX))
	s.fails(unix.Flock(int(s.create("lock", "").Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}

func attributesChange(s *site) {
	f := s.create("f", "text")
	err := unix.Fsetxattr(int(f.Fd()), "user.color", []byte("red"), 0)
	s.ok(errors.Join(f.Close(), os.Chmod(s.path("f"), 0o751), os.Chown(s.path("f"), 12, 34)))
	if s.s3 != nil {
		s.fails(err, unix.EOPNOTSUPP)
		s.fails(os.Symlink("f", s.path("link")), unix.EOPNOTSUPP)
		s.sh(`echo other > f; echo more >> f; test "$(stat -c %a:%u:%g f)" = 751:12:34`)
		return
	}
	s.ok(err)
	s.sh(`echo other > f; echo more >> f; test "$(stat -c %a:%u:%g f)" = 751:12:34; ln -s f link; cmp f link`)
	buf := make([]byte, 100)
	for _, p := range []string{s.path("f"), filepath.Join(s.local, s.dir, "f")} {
		n, err := unix.Getxattr(p, "user.color", buf)
		s.ok(err)
		s.ok(sameText(p, buf[:n], "red"))
	}
	n, err := unix.Listxattr(s.path("f"), buf)
	s.ok(err)
	s.ok(sameText("the list", buf[:n], "user.color\x00"))
	s.fails(unix.Setxattr(s.path("f"), "user.color", nil, unix.XATTR_CREATE), unix.EEXIST)
	s.ok(unix.Removexattr(s.path("f"), "user.color"))
	s.fails(unix.Removexattr(s.path("f"), "user.color"), unix.ENODATA)
}

func linksToDirectoriesStayLinks(s *site) {
	if s.s3 != nil {
		s.fails(os.Symlink(".", s.path("link")), unix.EOPNOTSUPP)
		return
	}
	s.sh(`mkdir run tree; echo kept > run/f; ln -s ../run tree/new; mv tree/new tree/latest; touch -h tree/latest
		test "$(readlink tree/latest)" = ../run; cmp run/f tree/latest/f`)
	s.mountAgain("").sh(`test "$(find tree -type l)" = tree/latest; test -L tree/latest; rm -r tree`)
	s.has("run/f", "kept\n")
}

func otherUsersWrite(s *site) {
	const other = `other() { setpriv --reuid 1234 --regid 1234 --clear-groups sh -c "$1"; }; `
	s.sh(other + `echo mine > f; other 'cat f && ! rm -f f && ! touch new && ! (echo theirs > f)'`)
	s.has("f", "mine\n")
	if s.s3 != nil {
		s.mountAgain("allow_other,gid=1234,umask=0002").sh(other + `other 'echo theirs > new'`)
	} else {
		s.sh(other + `chgrp 77 .; chmod 3777 .; chmod 777 f
			other 'umask 027 && echo theirs > new && mkdir d && ! rm -f f && echo more >> f'
			test "$(stat -c %a:%u:%g new d f | xargs)" = '640:1234:77 2750:1234:77 777:0:0'`)
	}
	s.ok(s.stores("new", "theirs\n"))
}
