package e2e_test

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// script runs a program of testdata.
func (s *site) script(python, name string, args ...string) {
	s.t.Helper()
	program, err := filepath.Abs(filepath.Join("testdata", name))
	s.ok(err)
	s.sh(`"$@"`, append([]string{python, program}, args...)...)
}

func descriptorsShareOneFile(s *site) {
	testenv.RequireCommand(s.t, "python3", "--version")
	seed, steps := fmt.Sprint(testmode.Seed(s.t)), testmode.Bulk(s.t, 240, 6000)
	s.script("python3", "differential.py", seed, fmt.Sprint(steps), s.path("one"))
	s.script("python3", "differential.py", seed, fmt.Sprint(steps/4), s.path("two"), s.elsewhere("two"))
	s.script("python3", "differential.py", "--written-once", seed, fmt.Sprint(steps), s.path("large"))
}

func librariesShareFiles(s *site) {
	python := cmp.Or(os.Getenv("TORCH_PYTHON"), "python3")
	testenv.RequireCommand(s.t, python, "-c", "import h5py, lmdb, numpy")
	s.script(python, "libraries.py", s.path(""), s.elsewhere(""))
}

func filesHaveExtents(s *site) {
	testenv.RequireCommand(s.t, "python3", "--version")
	s.script("python3", "extents.py", s.path(""), s.elsewhere(""))
	s.has("named", "whole and more")
}

// appendAfterCloseIsAnEdit holds back the RELEASE of the first writer, which the kernel sends in the background.
func appendAfterCloseIsAnEdit(s *site) {
	first := s.create("f", longText())
	late, err := unix.FcntlInt(first.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	s.ok(errors.Join(err, first.Close()))
	s.ok(errors.Join(s.open("f", os.O_WRONLY|os.O_APPEND, "+").Close(), unix.Close(late)))
	s.has("f", longText()+"+")
	reader := s.open("f", os.O_RDONLY, "")
	s.put("f", "new")
	s.reads(reader, "new")
	s.ok(reader.Close())
}

func replacedDirectoryHasNoLinks(s *site) {
	s.sh(`mkdir new old; exec 3<old 4<new; mv -T new old; test "$(stat -c %h - <&3)" = 0; test "$(stat -c %h - <&4)" != 0`)
}

func renamesCommit(s *site) {
	s.put("state", "old")
	s.sh(`mkdir d; echo -n old > d/next`)
	next, namesake := s.create("next", "new"), s.create("d/next", "half")
	s.ok(os.Rename(s.path("next"), s.path("state")))
	s.has("state", "new")
	s.ok(errors.Join(s.stores("d/next", "old"), next.Close(), namesake.Close()))
}

func (s *site) openElsewhere(name string, flags int) *os.File {
	s.t.Helper()
	f, err := os.OpenFile(s.elsewhere(name), flags, 0o644)
	s.ok(err)
	s.t.Cleanup(func() { f.Close() })
	return f
}

func (s *site) writeAt(f *os.File, text string, off int64) {
	s.t.Helper()
	_, err := f.WriteAt([]byte(text), off)
	s.ok(err)
}

// truncationsAreOrdered has rank 1 close before rank 0, which has emptied the output of an earlier run.
func truncationsAreOrdered(s *site) {
	for _, opens := range []string{"before", "after", "truncating"} {
		s.put(opens, "an earlier run")
		var one *os.File
		if opens == "before" {
			one = s.openElsewhere(opens, os.O_RDWR)
		}
		zero := s.create(opens, "")
		s.ok(errors.Join(zero.Truncate(4), s.stores(opens, "an earlier run")))
		switch opens {
		case "after":
			one = s.openElsewhere(opens, os.O_RDWR)
			s.reads(one, "\x00\x00\x00\x00")
		case "truncating":
			one = s.openElsewhere(opens, os.O_RDWR|os.O_TRUNC)
		}
		s.writeAt(one, "11", 2)
		s.ok(one.Close())
		s.write(zero, "00")
		s.ok(zero.Close())
		s.has(opens, "0011")
	}
}

// grownFileIsMapped maps without an fstat, while the kernel has cached the old size.
func grownFileIsMapped(s *site) {
	s.put("f", "")
	s.ok(os.Symlink("f", s.path("link")))
	m := startMapper(s.t)
	for i, name := range []string{"f", "link"} {
		text := longText()[:(i+1)<<16]
		s.sh(`stat f`)
		s.ok(os.WriteFile(s.elsewhere("f"), []byte(text), 0o644))
		s.maps(m, name, text)
	}
}

// maps requires that a file which is opened and mapped without an fstat has a text.
func (s *site) maps(m *mapper, name, text string) {
	s.t.Helper()
	f := s.open(name, os.O_RDONLY, "")
	got := make([]byte, len(text))
	s.ok(errors.Join(m.readAt(f, int64(len(text)), got, 0), sameText(name, got, text), f.Close()))
}

// readersOutliveEdits reads a file that is not cached, while another host commits its head without a pause.
func readersOutliveEdits(s *site) {
	text := longText()
	s.put("f", text)
	writer := s.openElsewhere("f", os.O_WRONLY|os.O_SYNC)
	s.writeAt(writer, text[:1], 0)
	var edits errgroup.Group
	var done atomic.Bool
	edits.Go(func() (err error) {
		for err == nil && !done.Load() {
			_, err = writer.WriteAt([]byte(text[:1]), 0)
		}
		return err
	})
	defer func() {
		done.Store(true)
		s.ok(edits.Wait())
	}()
	for _, flags := range []int{os.O_RDONLY, os.O_RDWR} {
		f, got := s.open("f", flags, ""), make([]byte, len(text))
		if flags == os.O_RDWR {
			s.writeAt(f, text[1:2], 1)
		}
		_, err := f.ReadAt(got, 0)
		s.ok(errors.Join(err, sameText("f", got, text), f.Close()))
	}
}

// largeLogIsFollowed: a file without write bits is passed through only when its writer has closed it.
func largeLogIsFollowed(s *site) {
	testenv.Require(s.t, testenv.Passthrough)
	log, mount := s.openElsewhere("log", os.O_WRONLY|os.O_CREATE|os.O_SYNC), s.up.role("mount")
	s.ok(log.Chmod(0o444))
	s.write(log, longText())
	s.ok(s.shows("log", longText()))
	tail := s.open("log", os.O_RDONLY, "")
	s.write(log, "more")
	s.ok(s.shows("log", longText()+"more"))
	s.reads(tail, longText()+"more")
	s.ok(errors.Join(tail.Close(), log.Close()))
	before := mount.opens("passthrough", "complete")
	must.Eventually(s.t, "the closed file is opened by passthrough", func() bool {
		s.sh(`dd if=log of=/dev/null bs=1M iflag=direct`) // so far only the kernel has cached it
		s.ok(s.shows("log", longText()+"more"))
		return mount.opens("passthrough", "complete") > before
	})
}
