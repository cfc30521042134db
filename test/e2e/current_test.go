package e2e_test

import (
	"errors"
	"io"
	"os"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"millrace/internal/testenv"
)

// What a descriptor reads after its file has changed.

// copyInKernel copies a few bytes from or to a mapping. A page fault in Go code would hold up the garbage
// collector, and with it this process's relay to the bucket, for which the fault may be waiting.
func (s *site) copyInKernel(to, from []byte) {
	s.t.Helper()
	r, w, err := os.Pipe()
	s.ok(err)
	defer r.Close()
	_, err = w.Write(from)
	s.ok(errors.Join(err, w.Close()))
	_, err = io.ReadFull(r, to)
	s.ok(err)
}

// readerSeesEdits changes a file in every way, while a descriptor and a mapping from before read it.
func (s *site) readerSeesEdits(name, text string) {
	s.t.Helper()
	reader := s.open(name, os.O_RDONLY, "")
	s.reads(reader, text)
	mapped, err := unix.Mmap(int(reader.Fd()), 0, 4, unix.PROT_READ, unix.MAP_SHARED)
	s.ok(err)
	defer func() { s.ok(unix.Munmap(mapped)) }()
	seen := make([]byte, len(mapped))
	s.copyInKernel(seen, mapped)
	s.ok(sameText(name, seen, text[:4]))

	writer := s.open(name, os.O_WRONLY, "EDIT")
	s.copyInKernel(seen, mapped)
	s.ok(sameText(name, seen, "EDIT"))
	s.reads(reader, "EDIT"+text[4:])
	s.ok(writer.Close())
	s.ok(s.open(name, os.O_WRONLY|os.O_APPEND, "MORE").Close())
	s.reads(reader, "EDIT"+text[4:]+"MORE")
	s.ok(os.Truncate(s.path(name), 3))
	s.reads(reader, "EDI")
	s.put(name, "rewritten")
	s.reads(reader, "rewritten")
}

func earlierReadersSeeEdits(s *site) {
	s.ok(os.WriteFile(s.elsewhere("f"), []byte(longText()), 0o644))
	s.up.run("load", "/"+s.dir+"/f")
	s.readerSeesEdits("f", longText())
}

func objectReadersSeeEdits(a, b *site) {
	a.seed(longText(), "large")
	a.seed("a small one", "small", "entered", "elsewhere")
	a.up.run("load", "/"+a.dir)
	a.readerSeesEdits("large", longText())
	a.readerSeesEdits("small", "a small one")

	// Lookups find the tree's file already, since another mount has made the object enter it.
	reader := a.open("entered", os.O_RDONLY, "")
	a.ok(os.Chmod(b.path("entered"), 0o600))
	a.ok(a.open("entered", os.O_WRONLY, "A").Close())
	a.reads(reader, "A small one")

	reader = a.locked("elsewhere")
	a.reads(reader, "a small one")
	b.ok(b.open("elsewhere", os.O_WRONLY|os.O_APPEND, ", grown").Close())
	eventually(a.t, "the reader follows the other mount", func() error { return yields("elsewhere", io.NewSectionReader(reader, 0, 100), "a small one, grown") })
}

// passedThrough returns a descriptor of a file that the kernel reads by itself.
func (s *site) passedThrough(name, text string) (f *os.File) {
	s.t.Helper()
	mount := s.up.role("mount")
	eventually(s.t, "the cached file is opened by passthrough", func() error {
		s.sh(`dd if="$1" of=/dev/null bs=1M iflag=direct`, name) // or only the kernel would cache it
		before := mount.opens("passthrough", "complete")
		f = s.open(name, os.O_RDONLY, "")
		if s.reads(f, text); mount.opens("passthrough", "complete") == before {
			return errors.Join(errors.New("it was not"), f.Close())
		}
		return nil
	})
	return f
}

func nativePassthrough(s *site) {
	testenv.Require(s.t, testenv.Passthrough)
	s.ok(os.WriteFile(s.elsewhere("f"), []byte(longText()), 0o444))
	reader := s.passedThrough("f", longText())
	_, err := os.OpenFile(s.path("f"), os.O_WRONLY|os.O_TRUNC, 0)
	s.fails(err, unix.ETXTBSY)
	s.fails(os.Truncate(s.path("f"), 0), unix.ETXTBSY)
	s.has("f", longText())

	// Another mount does not know of the reader.
	s.ok(s.openElsewhere("f", os.O_WRONLY|os.O_APPEND).Truncate(3))
	s.has("f", longText()[:3])
	s.reads(reader, longText())
	s.fails(tryLock(reader, unix.LOCK_SH), unix.ESTALE)
	if n := s.up.role("mount").metric("millrace_fuse_passthrough_outdated_total"); n != 1 {
		s.t.Errorf("%d files are counted as outdated", n)
	}

	s.ok(os.WriteFile(s.elsewhere("g"), []byte(longText()), 0o444))
	s.ok(s.passedThrough("g", longText()).Close())
	s.put("g", "new")
	s.has("g", "new")
}

// replacedObjectsAreLocked: passthrough cannot move to the version that the lock is for.
func replacedObjectsAreLocked(s *site) {
	testenv.Require(s.t, testenv.Passthrough)
	s.put("f", longText())
	var reader *os.File
	if s.s3 != nil {
		reader = s.passedThrough("f", longText())
	} else { // the worker gives no descriptors of a writable directory's files
		reader = s.open("f", os.O_RDONLY, "")
	}
	holder := s.open("f", os.O_RDONLY, "")
	s.ok(tryLock(holder, unix.LOCK_EX))
	waiter := s.lockWaiter("f")
	s.put("f", "new")
	s.ok(errors.Join(holder.Close(), waiter.Wait()))
	if err := unix.Flock(int(reader.Fd()), unix.LOCK_EX); s.s3 != nil {
		s.fails(err, unix.ESTALE)
		reader = s.locked("f")
	} else {
		s.ok(err)
	}
	s.reads(reader, "new")
}

// readersCountUnderFlock has programs read a counter by the descriptor that they lock, and write it by its name.
func readersCountUnderFlock(s *site) {
	const programs, rounds = 3, 4
	s.put("n", "0")
	raise := func() error {
		f, err := os.Open(s.path("n"))
		if err != nil {
			return err
		}
		defer f.Close()
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
			return err
		}
		text, err := io.ReadAll(f)
		n, notNumber := strconv.Atoi(string(text))
		return errors.Join(err, notNumber, os.WriteFile(s.path("n"), []byte(strconv.Itoa(n+1)), 0o644))
	}
	var all sync.WaitGroup
	for range programs {
		all.Go(func() {
			for range rounds {
				if err := raise(); err != nil {
					s.t.Error(err)
				}
			}
		})
	}
	all.Wait()
	s.has("n", strconv.Itoa(programs*rounds))
}

// copiesFromPagesAreCurrent uses calls for which the kernel does not ask whether its pages are outdated.
func copiesFromPagesAreCurrent(s *site) {
	for name, move := range map[string]func(from, to int, at *int64) (int, error){
		"copy_file_range": func(from, to int, at *int64) (int, error) { return unix.CopyFileRange(from, at, to, nil, 100, 0) },
		"sendfile":        func(from, to int, at *int64) (int, error) { return unix.Sendfile(to, from, at, 100) },
	} {
		s.ok(os.WriteFile(s.elsewhere(name), []byte("old"), 0o644))
		reader, writer := s.open(name, os.O_RDONLY, ""), s.openElsewhere(name, os.O_WRONLY|os.O_SYNC)
		s.reads(reader, "old")
		for _, want := range []string{"new", "new, and longer"} {
			_, err := writer.WriteAt([]byte(want), 0)
			s.ok(err)
			eventually(s.t, name+" copies the new bytes", func() (err error) {
				to := s.create("copy", "")
				for at, n := int64(0), 1; n > 0 && err == nil; {
					n, err = move(int(reader.Fd()), int(to.Fd()), &at)
				}
				return errors.Join(err, to.Close(), s.shows("copy", want))
			})
		}
	}
}

// firstReadsFindTheNewVersion: SQLite opens a database for writing, and reads its header before it takes a lock.
func firstReadsFindTheNewVersion(a, b *site) {
	a.put("db", "old")
	f := b.open("db", os.O_RDWR, "")
	a.put("db", "new")
	a.up.run("free", "/"+a.dir)
	eventually(a.t, "the new version is read", func() error { return yields("db", io.NewSectionReader(f, 0, 10), "new") })
}
