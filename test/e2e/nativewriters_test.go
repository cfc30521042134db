package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/internal/testmode"
)

// An open that another thread's close overtakes must not go on from the version before.
func TestOpensRaceWithCloses(t *testing.T) {
	t.Parallel()
	s := newNativeSite(t)
	s.put("n", "00000000")
	rounds := testmode.Bulk(t, 100, 2000)
	raise := func() error {
		f, err := os.OpenFile(s.path("n"), os.O_RDWR, 0)
		if err != nil {
			return err
		}
		count := make([]byte, 8)
		locked := unix.Flock(int(f.Fd()), unix.LOCK_EX)
		for errors.Is(locked, unix.EINTR) {
			locked = unix.Flock(int(f.Fd()), unix.LOCK_EX)
		}
		_, read := f.ReadAt(count, 0)
		n, parsed := strconv.Atoi(string(count))
		_, written := f.WriteAt(fmt.Appendf(nil, "%08d", n+1), 0)
		return errors.Join(locked, read, parsed, written, f.Close())
	}
	var two errgroup.Group
	two.SetLimit(2)
	for range rounds {
		two.Go(raise)
	}
	s.ok(two.Wait())
	s.has("n", fmt.Sprintf("%08d", rounds))
}

func nativeWritersAreMerged(s *site) {
	appendElsewhere := func(name, text string) {
		f, err := os.OpenFile(s.elsewhere(name), os.O_WRONLY|os.O_APPEND, 0)
		s.ok(err)
		s.write(f, text)
		s.ok(f.Close())
	}
	s.put("log", "head 0\n")
	log, head := s.open("log", os.O_WRONLY|os.O_APPEND, "ours\n"), s.open("log", os.O_WRONLY, "head 1\n")
	appendElsewhere("log", "theirs\n")
	s.ok(errors.Join(log.Close(), head.Close()))
	s.has("log", "head 1\ntheirs\nours\n")

	s.put("cut", "")
	cut := s.open("cut", os.O_WRONLY, "")
	appendElsewhere("cut", "theirs")
	s.ok(cut.Truncate(0))
	s.write(cut, "me")
	s.ok(cut.Close())
	s.has("cut", "me")
}

// The kernel looks a call's paths up again only once.
func nativeDescriptorsOfMovedDirectories(s *site) {
	s.sh(`mkdir -p a/c a/d; touch a/c/x`)
	from, to := s.open("a/c", os.O_RDONLY, ""), s.open("a/d", os.O_RDONLY, "")
	s.ok(os.Rename(s.path("a"), s.path("b")))
	s.ok(unix.Linkat(int(from.Fd()), "x", int(to.Fd()), "y", 0))
	s.has("b/d/y", "")
}

func nativeRemovedPipeStaysOpen(s *site) {
	s.sh(`mkfifo p; exec 3<>p; rm p
		for i in $(seq 90); do [ "$(stat -L -c %h /proc/self/fd/3)" = 0 ] || exit 1; sleep 0.1; done # until after it is freed
		echo hi >&3; read line <&3; [ "$line" = hi ]`)
}

// The kernel still has the name of a directory that another host has replaced.
func nativeDirectoryIsReplaced(s *site) {
	for name, remove := range map[string]string{"moved": "mv $1 $1.old", "removed": "rmdir $1"} {
		for i, makes := range []string{"mkdir $1/x", "ln -s y $1/x", "touch $1/x", "touch f; ln f $1/x", "touch f; mv f $1/x"} {
			dir := fmt.Sprint(name, i)
			s.sh(`mkdir $1; (cd "$2"; `+remove+`; mkdir $1); `+makes+`; [ "$(ls "$2/$1")" = x ]`, dir, s.elsewhere(""))
		}
	}
}
