package e2e_test

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

func uncommittedFilesHaveNames(s *site) {
	s.ok(os.Mkdir(s.path("d"), 0o755))
	f := s.create("d/f", "text")
	const listed = `test "$(ls -A d)" = f; test "$(stat -c %s d/f)" = 4`
	s.sh(listed)
	s.fails(s.stores("d/f", ""), os.ErrNotExist)
	s.fails(unix.Rmdir(s.path("d")), unix.ENOTEMPTY)
	r := s.open("d/f", os.O_RDONLY, "")
	s.reads(r, "text")
	s.ok(f.Sync())
	s.sh(listed)
	s.write(f, "+")
	s.ok(f.Close())
	s.has("d/f", "text+")
	s.reads(r, "text+")
	s.sh(`rm d/f; test -d d; rmdir d; test ! -e d`)
}

// longText is more than an open reads by itself.
var longText = sync.OnceValue(func() string { return string(content("long", 5<<20)) })

func openFilesAreRenamed(s *site) {
	long := longText()
	s.seed(long, "read", "covered")
	read, covered := s.open("read", os.O_RDONLY, ""), s.open("covered", os.O_RDONLY, "")
	written, loser := s.create("written", "one"), s.create("loser", "lost")
	s.sh(`chmod 600 read; mv read moved; mv written covered; mv covered loser; echo new > written`)
	s.write(written, " two")
	s.ok(written.Close())
	s.reads(loser, "lost")
	s.ok(loser.Close())
	s.reads(read, long)
	s.reads(covered, long)
	s.has("loser", "one two")
	s.has("written", "new\n")
	s.has("moved", long)
	s.lacks("covered")
}

func openFilesAreRemoved(s *site) {
	long := longText()
	s.seed(long, "read", "changed")
	read, changed, made := s.open("read", os.O_RDONLY, ""), s.open("changed", os.O_RDWR, "x"), s.create("made", "a")
	s.sh(`rm read changed made; test -z "$(ls -A)"; echo new > made`)
	s.write(made, "b")
	for f, want := range map[*os.File]string{read: long, changed: "x" + long[1:], made: "ab"} {
		s.reads(f, want)
		s.sh(`test "$(stat -Lc %h:%s $1)" = 0:$2; test "$(cat $1 | wc -c)" = $2`, fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), f.Fd()), strconv.Itoa(len(want)))
		s.ok(errors.Join(f.Sync(), f.Close()))
	}
	s.lacks("read")
	s.lacks("changed")
	s.has("made", "new\n")
}

func busyTreeIsRenamed(s *site) {
	s.ok(os.MkdirAll(s.path("a/d"), 0o755))
	if s.s3 != nil {
		s.fails(os.Rename(s.path("a"), s.path("b")), unix.EXDEV)
		// An empty one is renamed, and files that are not stored yet follow it.
		s.ok(os.Mkdir(s.path("empty"), 0o755))
		made := s.open("empty/made", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, longText())
		s.ok(os.Rename(s.path("empty"), s.path("moved")))
		s.ok(made.Close())
		s.has("moved/made", longText())
		s.sh(`test ! -e empty`)
		return
	}
	long := longText()
	s.seed(long, "a/d/read", "a/d/log", "a/idle")
	idle, watcher := s.open("a/idle", os.O_RDWR, ""), s.open("a/idle", os.O_RDONLY, "")
	read, log, made := s.open("a/d/read", os.O_RDONLY, ""), s.open("a/d/log", os.O_WRONLY|os.O_APPEND, "+"), s.create("a/d/made", long)
	s.sh(`cd a/d; number=$(stat -c %i .); mv "$0/a" "$0/b"; mkdir -p "$0/a/d"; echo here > new
		test "$(ls | xargs)" = 'log made new read'; test "$(/bin/pwd)" = "$0/b/d"
		test "$(stat -c %i "$0/b/d")" = $number; test "$(stat -c %i "$0/a/d")" != $number`)
	s.reads(read, long)
	s.ok(idle.Close())
	s.ok(s.open("b/idle", os.O_RDONLY, "").Close()) // which waits for the writer's end
	s.reads(watcher, long)
	s.ok(errors.Join(log.Close(), made.Close()))
	s.has("b/d/log", long+"+")
	s.has("b/d/made", long)
	s.has("b/d/new", "here\n")
	s.lacks("a/d/made")
	// And to and fro, while files are written below.
	s.sh(`cd b/d; (for i in {1..15}; do echo $i > $i; echo $i >> $i; test "$(xargs < $i)" = "$i $i"; ls | grep -x $i; done) &
		for i in {1..20}; do mv "$0/b" "$0/c"; mv "$0/c" "$0/b"; done; wait $!`)
	s.allStored()
}

// replacedUnderReaders: a file that is replaced by rename is always there, and whole.
func replacedUnderReaders(s *site) {
	version := func(n byte) string { return strings.Repeat(string(rune(n)), 1000*int(n)) }
	s.ok(s.create("f", version(1)).Close())
	var readers errgroup.Group
	var done atomic.Bool
	defer func() {
		done.Store(true)
		s.ok(readers.Wait())
	}()
	for range 2 {
		readers.Go(func() error {
			for !done.Load() {
				got, err := os.ReadFile(s.path("f"))
				if err != nil || len(got) == 0 {
					return cmp.Or(err, io.ErrUnexpectedEOF)
				}
				if err := sameText("f", got, version(got[0])); err != nil {
					return err
				}
			}
			return nil
		})
	}
	for n := byte(2); n < 30; n++ {
		s.ok(s.create("next", version(n)).Close())
		s.ok(os.Rename(s.path("next"), s.path("f")))
		s.has("f", version(n))
	}
}

func someCallsAreRefused(s *site) {
	s.sh(`echo a > a; echo b > b; test "$(stat -fc %a .)" -gt 1000000000`)
	s.fails(os.Link(s.path("a"), s.path("c")), unix.EPERM)
	s.fails(unix.Mkfifo(s.path("c"), 0o644), unix.EPERM)
	s.fails(unix.Renameat2(0, s.path("a"), 0, s.path("b"), unix.RENAME_EXCHANGE), unix.EINVAL)
	s.fails(os.Mkdir(s.path(strings.Repeat("n", 256)), 0o755), unix.ENAMETOOLONG)
	s.fails(os.Truncate(s.path("a"), 1<<60), unix.EFBIG)
	s.plant("c", "unknown to the kernel")
	s.fails(unix.Renameat2(0, s.path("a"), 0, s.path("c"), unix.RENAME_NOREPLACE), unix.EEXIST)
	s.has("a", "a\n")
}

// queueIsListedWhole removes each file that it has listed, while somebody else lists the directory too.
func queueIsListedWhole(s *site) {
	names := make([]string, 2000) // more than the mount lists ahead of its reader
	for i := range names {
		names[i] = fmt.Sprintf("%04d", i)
	}
	s.seed("", names...)
	s.sh(`ls > /dev/null`)
	dir := s.open("", os.O_RDONLY, "")
	seen, err := dir.Readdirnames(20)
	s.ok(err)
	for _, name := range seen {
		s.ok(os.Remove(s.path(name)))
	}
	s.sh(`ls > /dev/null`)
	rest, err := dir.Readdirnames(0)
	seen = slices.Sorted(slices.Values(append(seen, rest...)))
	if s.ok(err); !slices.Equal(seen, names) {
		s.t.Errorf("%d names were listed, %d of them different ones; want %d", len(seen), len(slices.Compact(seen)), len(names))
	}
}
