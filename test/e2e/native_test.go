package e2e_test

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testmode"
)

// newNativeSite starts `up native:`. A second mount stands in for the under-store, so
// site.stores checks that another host sees each close. wrap is a command that runs `up`.
func newNativeSite(t *testing.T, wrap ...string) *site {
	t.Helper()
	segments, err := os.MkdirTemp("/var/tmp", "millrace") //nolint:usetesting // t.TempDir may be a tmpfs, which is refused
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(segments)) })
	keys := filepath.Join(t.TempDir(), "keys")
	must.OK(t, os.WriteFile(keys, []byte("[a]\naws_access_key_id="+nativeKey+"\naws_secret_access_key="+nativeKey), 0o600))
	env := []string{"MILLRACE_WORKER_DURABLE_DIR=" + segments, "MILLRACE_GATEWAY_S3_CREDENTIALS_FILE=" + keys, "MILLRACE_GATEWAY_S3_BUCKETS=native=/s3"}
	s := &site{t: t, native: true, up: newUpOf(t, "native:", env, true, "--mount-opt", "allow_other")}
	s.up.Args = append(s.up.Args, s.up.cacheOption("2GiB"))
	s.up.Program.Enter = wrap
	s.up.start()
	s.local = s.mountAgain("").up.MountPoint
	return s
}

// TestNative runs each case in a directory of its own. Many are those of write=through.
func TestNative(t *testing.T) {
	t.Parallel()
	cases := map[string]func(*site){
		"changes": filesChange, "mapped": mappingsWrite, "appends": appendsStayWhole, "redirect": redirectionCommitsOnce,
		"identity": filesStayThemselves, "attributes": attributesChange, "users": otherUsersWrite,
		"lock-counter": lockedCounterLosesNothing, "cp": copiesTree("cp", `cp -a "$T/tree" .`),
		"replace": long(replacedUnderReaders), "git": long(nativeGit), "sqlite": long(sqliteWrites), "dd": long(ddWrites),

		"renames": nativeRenames, "links": nativeLinks, "times": nativeTimes, "sparse": nativeHoles, "listing": nativeListing,
		"locks": nativeLocks, "versions": nativeReadersKeepVersions, "tail": nativeReadersFollowAppends,
		"passthrough": nativePassthrough, "ro": nativeReadOnlyMount, "checkpoint": long(nativeDistributedCheckpoint),
		"one-file": descriptorsShareOneFile, "libraries": long(librariesShareFiles), "replaced-open-dir": replacedDirectoryHasNoLinks,
		"rename-commits": renamesCommit, "rerun": truncationsAreOrdered, "hot": long(readersOutliveEdits), "unclosed": largeLogIsFollowed,
		"earlier-readers": earlierReadersSeeEdits, "page-copies": copiesFromPagesAreCurrent, "flock-reader": readersCountUnderFlock,
		"reopened": appendAfterCloseIsAnEdit, "extents": filesHaveExtents, "grown": grownFileIsMapped, "merged": nativeWritersAreMerged, "moved": nativeDescriptorsOfMovedDirectories,
		"replaced-dir": nativeDirectoryIsReplaced, "pipe": long(nativeRemovedPipeStaysOpen),
		"commands": nativeCommands, "cache": nativeLoadAndPin, "s3": nativeS3, "python": nativePython,
		"snapshots": nativeSnapshots, "snapshots-by-s3": nativeSnapshotsByS3, "data-set": long(nativeSnapshotAsDataSet),
	}
	top := newNativeSite(t)
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(name, func(t *testing.T) {
			s, u := *top, *top.up
			s.t, s.dir, s.up, u.t = t, name, &u, t
			s.ok(os.Mkdir(s.path(""), 0o755))
			cases[name](&s)
		})
	}
}

func long(test func(*site)) func(*site) {
	return func(s *site) {
		testmode.Long(s.t)
		test(s)
	}
}

// elsewhere returns the path of a name in the second mount.
func (s *site) elsewhere(name string) string { return filepath.Join(s.local, s.dir, name) }

func (s *site) put(name, text string) {
	s.t.Helper()
	s.ok(os.WriteFile(s.path(name), []byte(text), 0o644))
}

func nativeRenames(s *site) {
	rename := func(from, to string, flags uint) error {
		return unix.Renameat2(unix.AT_FDCWD, s.path(from), unix.AT_FDCWD, s.path(to), flags)
	}
	s.sh(`mkdir -p a/d full empty; echo deep > a/d/f; echo one > full/f; echo two > g`)
	open := s.create("a/d/open", "before")
	s.fails(rename("a", "full", 0), unix.ENOTEMPTY)
	s.fails(rename("a", "g", 0), unix.ENOTDIR)
	s.fails(rename("a", "a/d/below", 0), unix.EINVAL)
	s.fails(rename("a", "empty", unix.RENAME_NOREPLACE), unix.EEXIST)
	s.fails(rename("a", "missing", unix.RENAME_EXCHANGE), unix.ENOENT)
	s.ok(rename("a", "empty", 0))
	s.ok(rename("empty", "b", unix.RENAME_NOREPLACE))
	s.ok(rename("b/d", "g", unix.RENAME_EXCHANGE))
	s.write(open, " after")
	s.ok(open.Close())
	s.has("g/open", "before after")
	s.has("g/f", "deep\n")
	s.has("b/d", "two\n")
	s.lacks("a/d/f")
	s.ok(rename("g/f", "full/f", unix.RENAME_EXCHANGE))
	s.has("g/f", "one\n")
	s.has("full/f", "deep\n")
	// The kernel still has the directories below a renamed one, and a program's working directory.
	s.sh(`mkdir -p x/sub; ln -s old x/sub/link; mv x y; mkdir y/sub/made; mv y z; ln -sfn made z/sub/link
		cd z/sub; mv "$1/z" "$1/last"; mkdir made/below; mkfifo fifo; test -d "$1/last/sub/link/below"; test -p "$1/last/sub/fifo"`, s.elsewhere(""))
}

func nativeLinks(s *site) {
	s.sh(`mkdir d; echo one > f; ln f d/g; ln -s d/g soft; ln -s nowhere dangling; ln -s loop loop; mkfifo fifo
		echo two >> soft; test f -ef d/g
		cd "$1"; test f -ef d/g; test "$(stat -c %h f)" = 2; test "$(readlink dangling)" = nowhere; test -p fifo`, s.elsewhere(""))
	s.has("f", "one\ntwo\n")
	s.put("f", "rewritten")
	s.has("soft", "rewritten")
	s.fails(s.shows("loop", ""), unix.ELOOP)
	s.fails(os.Link(s.path("d"), s.path("e")), unix.EPERM)
	s.sh(`rm f; test "$(stat -c %h d/g)" = 1`)
	s.has("d/g", "rewritten")
	s.lacks("f")
}

func nativeTimes(s *site) {
	atime, mtime := time.Unix(1e9, 123456789), time.Unix(15e8, 987654321)
	f := s.create("f", "text")
	s.ok(errors.Join(os.Chtimes(s.path("f"), atime, mtime), f.Chown(12, 34), f.Chmod(0o640), f.Close()))
	s.sh(`test "$(stat -c '%.9X %.9Y %a %u:%g' f "$1" | uniq)" = '1000000000.123456789 1500000000.987654321 640 12:34'`, s.elsewhere("f"))
	f = s.create("given", "text") // a chown to the owner that its mount knows is not dropped
	s.ok(errors.Join(os.Chown(s.elsewhere("given"), 12, 34), f.Chown(os.Getuid(), os.Getgid()), f.Close()))
	s.sh(`test "$(stat --cached=never -c %u:%g given "$1" | uniq)" = "$(id -u):$(id -g)"`, s.elsewhere("given"))
	s.sh(`touch -d @1600000000 .; echo more >> f; test "$(stat -c %Y .)" = 1600000000; test f -nt .
		touch g; test "$(stat -c %Y .)" -gt 1600000000`)
}

func nativeHoles(s *site) {
	const far = 1 << 40
	f := s.create("f", "head")
	_, err := f.WriteAt([]byte("tail"), far)
	s.ok(errors.Join(err, f.Close()))
	s.sh(`test "$(stat -c %s:%b f "$1" | uniq)" = $((2**40 + 4)):1; cmp <(tail -c 6 "$1") <(printf '\0\0tail')`, s.elsewhere("f"))
	s.ok(errors.Join(os.Truncate(s.path("f"), 2), os.Truncate(s.path("f"), 3<<20)))
	s.has("f", "he"+strings.Repeat("\x00", 3<<20-2))
	s.sh(`head -c 2M /dev/urandom > g; test "$(stat -c %b g)" = 4096; truncate -s 1M g; truncate -s 2M g; test "$(stat -c %b g)" = 2048`)
}

// nativeListing lists more names than one answer of the leader holds. In the tree's order, the
// name of a directory ends with a slash.
func nativeListing(s *site) {
	s.sh(`seq -f %03g 260 | xargs -P8 -n20 mkdir; seq -f %03g.f 260 | xargs -P8 -n20 touch
		(seq -f %03g 260; seq -f %03g.f 260) | sort > "$T/want"
		ls | cmp - "$T/want"; ls -l "$1" | awk 'NR > 1 {print $NF}' | cmp - "$T/want"`, s.elsewhere(""))
	if listed := strings.Count(s.up.run("ls", "/"+s.dir), "\n"); listed != 520 {
		s.t.Errorf("millrace ls shows %d names", listed)
	}
	s.sh(`find . -mindepth 1 -print0 | xargs -0 -P8 -n40 rm -d; test -z "$(ls -A "$1")"`, s.elsewhere(""))
}

func nativeLocks(s *site) {
	s.put("f", "old")
	holder := s.locked("f")
	s.put("f", "new")
	s.sh(`mv f g; ln g h`)
	next := s.open("h", os.O_RDWR, "")
	s.fails(tryLock(next, unix.LOCK_SH), unix.EWOULDBLOCK)
	s.ok(tryLock(s.create("f", ""), unix.LOCK_EX))
	waiter := s.lockWaiter("g")
	s.ok(errors.Join(holder.Close(), waiter.Wait()))
	s.ok(unix.Flock(int(next.Fd()), unix.LOCK_EX))
}

// nativeReadersKeepVersions: a large file that another mount has replaced, until they lock it.
func nativeReadersKeepVersions(s *site) {
	old, next := longText(), string(content("next", 3<<20))
	for name, replace := range map[string]func(name string){
		"here":      func(name string) { s.put(name, next) },
		"elsewhere": func(name string) { s.ok(os.WriteFile(s.elsewhere(name), []byte(next), 0o644)) },
		"synced": func(name string) {
			f := s.create(name, "")
			for _, part := range []string{next[:100], next[100:]} {
				s.write(f, part)
				s.ok(f.Sync())
			}
		},
		"renamed": func(name string) {
			s.put("next", next)
			s.ok(os.Rename(s.elsewhere("next"), s.elsewhere(name)))
		},
	} {
		s.ok(os.WriteFile(s.elsewhere(name), []byte(old), 0o644))
		reader := s.open(name, os.O_RDONLY, "")
		replace(name)
		s.has(name, next)
		s.reads(reader, map[bool]string{true: next, false: old}[name == "here" || name == "synced"])
		s.ok(tryLock(reader, unix.LOCK_SH))
		s.reads(reader, map[bool]string{true: old, false: next}[name == "renamed"])
	}
}

func nativeReadersFollowAppends(s *site) {
	log := s.open("log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, "")
	near := s.open("log", os.O_RDONLY, "")
	far, err := os.Open(s.elsewhere("log"))
	s.ok(err)
	defer far.Close()
	for i := range testmode.Size(1, 3) {
		line := fmt.Sprintln("line", i)
		follows := func(f *os.File) error {
			got, err := io.ReadAll(f)
			return errors.Join(err, sameText(f.Name(), got, line))
		}
		s.write(log, line)
		s.ok(errors.Join(follows(near), log.Sync()))
		eventually(s.t, "a reader of another mount follows", func() error { return follows(far) })
	}
}

func nativeReadOnlyMount(s *site) {
	s.put("f", "text")
	ro := s.mountAgain("ro")
	for _, err := range []error{os.WriteFile(ro.path("f"), nil, 0o644), os.Mkdir(ro.path("d"), 0o755), os.Remove(ro.path("f"))} {
		s.fails(err, unix.EROFS)
	}
	ro.has("f", "text")
	s.put("f", "a longer text")
	ro.has("f", "a longer text")
}
