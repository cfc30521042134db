package e2e_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// newBackMounts starts `up` with a mode of writing on a bucket that has some keys, and a second mount.
// In both sites, stores and plant go to the bucket.
func newBackMounts(t *testing.T, mode string, keys ...string) (a, b *site) {
	t.Helper()
	segments, err := os.MkdirTemp("/var/tmp", "millrace") //nolint:usetesting // t.TempDir may be a tmpfs, which is refused
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(segments)) })
	a = &site{t: t, s3: newStore(t), native: true}
	a.s3.PutMany(t, len(keys), func(i int) (string, []byte) { return keys[i], []byte(keys[i]) })
	env := append(a.s3.env(), "MILLRACE_WORKER_DURABLE_DIR="+segments)
	a.up = newUpOf(t, a.s3.URI(""), env, true, "--ufs-opt", "write="+mode, "--mount-opt", "allow_other")
	a.up.Args = append(a.up.Args, a.up.cacheOption("2GiB"))
	a.up.start()
	return a, a.mountAgain("")
}

// flushed requires that the bucket has each file of the mount after a flush, and none of some names.
func (s *site) flushed(gone ...string) {
	s.t.Helper()
	_, err := s.up.try("flush", "/"+s.dir)
	s.ok(err)
	s.allStored()
	for _, name := range gone {
		s.lacks(name)
	}
}

// asNative runs a case of native paths, for which the second mount stands in for the under-store.
func asNative(test func(*site)) func(a, b *site) {
	return func(a, b *site) {
		s := *a
		s.s3, s.local = nil, b.up.MountPoint
		test(&s)
	}
}

// TestMountsWriteBack runs each case in a directory of its own, and then compares the bucket.
func TestMountsWriteBack(t *testing.T) {
	t.Parallel()
	slow := func(test func(a, b *site)) func(a, b *site) {
		return func(a, b *site) { long(func(a *site) { test(a, b) })(a) }
	}
	cases := map[string]func(a, b *site){
		"objects": objectsEnterTheTree, "unchanged": unchangedObjectsStayOut, "readers": slow(objectReadersGoOn), "bound": boundObjectIsWritten,
		"object-locks": objectsAreLockedByInode, "names": namesFollowAtOnce, "requests": newFilesAskNoBucket, "closes": closesEndOpenStates,
		"dropped": droppedFilesAreCommitted, "retried": retriesEndAtObjects, "object-readers": objectReadersSeeEdits,
		"file-system": slow(fileSystemRenamesBusyDirectory), "views": slow(viewsOfWriteBack), "crossed": slow(mountsChangeOneDirectory),
	}
	for name, test := range map[string]func(a, b *site){
		"wal-index": walIndexHasOneMount, "exits": slow(locksEndWithTheirProcess), "wal": slow(walOfTwoMounts),
		"exclude": locksExclude, "new": newLockFiles, "others": holdersSeeOtherFiles, "counters": slow(countersOfTwoMounts),
	} {
		cases[name] = func(a, b *site) { asNative(func(a *site) { test(a, b) })(a, b) }
	}
	for name, test := range map[string]func(*site){
		"changes": filesChange, "attributes": attributesChange, "users": otherUsersWrite, "links": nativeLinks, "times": nativeTimes,
		"cp": long(copiesTree("cp", `cp -a "$T/tree" .`)), "replaced-dir": long(nativeDirectoryIsReplaced), "replace": long(replacedUnderReaders),
		"checkpoint": long(nativeDistributedCheckpoint), "git": long(nativeGit),
		"one-file": long(descriptorsShareOneFile), "libraries": long(librariesShareFiles), "replaced-open-dir": replacedDirectoryHasNoLinks,
		"extents": long(filesHaveExtents), "grown": grownFileIsMapped, "rename-commits": renamesCommit, "rerun": long(truncationsAreOrdered), "hot": long(readersOutliveEdits),
	} {
		cases[name] = asNative(test)
	}
	first, second := newBackMounts(t, "back")
	for name := range cases {
		first.ok(os.Mkdir(first.path(name), 0o755))
	}
	first.flushed() // until then the bucket is not asked about the directories
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(name, func(t *testing.T) {
			a, b, u := *first, *second, *first.up
			a.t, a.dir, a.up, u.t, b.t, b.dir = t, name, &u, t, t, name
			cases[name](&a, &b)
			a.flushed()
		})
	}
}

func objectsEnterTheTree(a, b *site) {
	names := []string{"appended", "emptied", "cut", "mode", "time", "xattr", "linked", "moved", "removed", "covered", "x", "y", "d/f"}
	a.seed("old", names...)
	for _, name := range names {
		otherMounts{a, b}.have(name, "old")
	}
	a.ok(errors.Join(os.Truncate(a.path("cut"), 1), unix.Setxattr(a.path("xattr"), "user.color", []byte("red"), 0)))
	a.sh(`numbers=$(stat -c %i appended mode linked moved d)
		echo -n + >> appended; echo -n new > emptied; chmod 751 mode d; touch -d @1500000000 time; ln linked link
		mv moved there; rm removed; echo -n new > tmp; mv tmp covered; echo -n + >> y
		test "$(stat -c %i appended mode link there d)" = "$numbers"; test linked -ef link
		for dir in . "$1"; do
			cd "$dir"
			test "$(stat -c %a:%u mode d time | xargs)" = '751:0 751:0 644:0'; test "$(stat -c %Y time)" = 1500000000
			test "$(ls | xargs)" = 'appended covered cut d emptied link linked mode there time x xattr y'
		done`, b.path(""))
	a.ok(unix.Renameat2(unix.AT_FDCWD, a.path("x"), unix.AT_FDCWD, a.path("y"), unix.RENAME_EXCHANGE))
	want := map[string]string{"appended": "old+", "emptied": "new", "cut": "o", "link": "old", "there": "old", "covered": "new", "x": "old+", "y": "old"}
	for name, text := range want {
		a.ok(errors.Join(b.shows(name, text), a.shows(name, text)))
	}
	value := make([]byte, 10)
	n, err := unix.Getxattr(b.path("xattr"), "user.color", value)
	a.ok(errors.Join(err, sameText("user.color", value[:max(n, 0)], "red")))
	a.flushed("moved", "removed", "tmp")
}

// version returns the tag of a file, which changes when it enters the tree.
func (s *site) version(name string) string {
	s.t.Helper()
	var info struct {
		Version string `json:"version"`
	}
	out, err := s.up.try("stat", "-o", "json", "/"+filepath.Join(s.dir, name))
	if s.ok(errors.Join(err, json.Unmarshal([]byte(out), &info))); info.Version == "" {
		s.t.Fatalf("no version in %s", out)
	}
	return info.Version
}

func unchangedObjectsStayOut(a, _ *site) {
	a.seed("old", "f")
	before := a.version("f")
	a.sh(`chmod 644 f; chown 0:0 f; touch -c -h -r f f`)
	a.ok(os.Truncate(a.path("f"), 3))
	a.fails(unix.Removexattr(a.path("f"), "user.color"), unix.ENODATA)
	if a.version("f") != before {
		a.t.Error("the object has entered the tree")
	}
	if a.sh(`chmod 600 f`); a.version("f") == before {
		a.t.Error("the object has not entered the tree")
	}
}

func objectReadersGoOn(a, _ *site) {
	a.ok(os.Mkdir(a.path("d"), 0o755))
	long, readers := longText(), []*os.File{}
	a.seed(long, "moved", "removed", "covered", "twice")
	for _, name := range []string{"moved", "removed", "covered", "twice"} {
		readers = append(readers, a.open(name, os.O_RDONLY, ""))
	}
	a.ok(readers[0].Chmod(0o600))
	a.sh(`mv moved there; rm removed; echo new > tmp; mv tmp covered; mv twice d/once; mv d e; test "$(stat -c %a there)" = 600`)
	a.flushed("moved", "removed", "twice", "d/once")
	for _, f := range readers {
		a.reads(f, long)
	}
}

// A file that is bind-mounted by itself has no name that the kernel could look up again.
func boundObjectIsWritten(a, b *site) {
	a.seed("old", "f")
	point := filepath.Join(a.t.TempDir(), "point")
	a.ok(errors.Join(os.WriteFile(point, nil, 0o600), unix.Mount(a.path("f"), point, "", unix.MS_BIND, "")))
	defer func() { a.ok(unix.Unmount(point, unix.MNT_DETACH)) }()
	a.sh(`exec 3>> "$1"; echo -n + >&3; test "$(stat -c %s "$1")" = 4; exec 3>&-; test "$(cat "$1")" = old+
		truncate -s 2 "$1"; test "$(cat "$1")" = ol; echo -n newer > "$1"; test "$(cat "$1")" = newer`, point)
	b.ok(b.shows("f", "newer"))
}

func objectsAreLockedByInode(a, b *site) {
	a.seed("old", "first", "written", "ranges", "moved")
	holder, early := a.locked("first"), b.open("first", os.O_RDONLY, "")
	a.fails(tryLock(early, unix.LOCK_SH), unix.EWOULDBLOCK)
	a.fails(tryLock(a.open("first", os.O_RDWR, ""), unix.LOCK_SH), unix.EWOULDBLOCK)
	locked, err := holder.Stat()
	named, err2 := os.Stat(a.path("first"))
	if a.ok(errors.Join(err, err2)); !os.SameFile(locked, named) {
		a.t.Error("the locked file is not the one that has its name")
	}
	a.ok(errors.Join(tryLock(holder, unix.LOCK_UN), tryLock(early, unix.LOCK_EX)))

	early = b.open("written", os.O_RDONLY, "")
	writer := a.open("written", os.O_RDWR, "new")
	a.ok(errors.Join(writer.Sync(), tryLock(writer, unix.LOCK_EX)))
	a.fails(tryLock(early, unix.LOCK_SH), unix.EWOULDBLOCK)
	a.ok(tryLock(writer, unix.LOCK_UN))
	a.ok(lockRange(early, unix.F_RDLCK, 0, 0))
	b.reads(early, "new")

	early = b.open("moved", os.O_RDONLY, "")
	a.ok(os.Rename(a.path("moved"), a.path("there")))
	a.locked("there")
	a.fails(tryLock(early, unix.LOCK_EX), unix.ESTALE)

	a.ok(lockRange(b.open("ranges", os.O_RDONLY, ""), unix.F_RDLCK, 0, 0))
	a.fails(lockRange(a.open("ranges", os.O_RDWR, ""), unix.F_WRLCK, 0, 0), unix.EAGAIN)
}

// namesFollowAtOnce leaves the answers of each check in the caches, for the next change to outdate.
func namesFollowAtOnce(a, b *site) {
	both := otherMounts{a, b}
	rename := func(from, to string, flags uint) error {
		return unix.Renameat2(unix.AT_FDCWD, a.path(from), unix.AT_FDCWD, a.path(to), flags)
	}
	both.lack("d", "e", "g")
	a.ok(os.MkdirAll(a.path("d/sub"), 0o755))
	b.put("d/sub/f", "deep") // a takes the directory for empty
	both.have("d/sub/f", "deep")
	a.put("g", "file")
	both.have("g", "file")
	open := a.create("d/sub/open", "before")
	a.fails(rename("d", "g", unix.RENAME_NOREPLACE), unix.EEXIST)
	a.fails(os.Remove(a.path("d")), unix.ENOTEMPTY)
	a.ok(rename("d", "e", 0))
	both.lack("d/sub/f", "d")
	both.have("e/sub/f", "deep")
	a.ok(rename("e/sub", "g", unix.RENAME_EXCHANGE))
	a.write(open, " after")
	a.ok(open.Close())
	both.have("g/open", "before after")
	both.have("e/sub", "file")
	both.list("g", "f", "open")
	a.ok(os.Remove(a.path("g/f")))
	both.lack("g/f")
	b.put("g/f", "again")
	both.have("g/f", "again")
	a.sh(`cd g; number=$(stat -c %i .); mv "$0/g" "$0/h"; echo here > new; test "$(stat -c %i "$0/h")" = $number`)
	both.list("h", "f", "new", "open")
	a.fails(os.Mkdir(a.path(strings.Repeat("n", 256)), 0o755), unix.ENAMETOOLONG)
	a.flushed("d/sub/f", "g/f")

	a.seed("old", "theirs/f")
	a.fails(rename("theirs", "ours", 0), unix.EXDEV)
}

func newFilesAskNoBucket(a, _ *site) {
	a.seed("old", "listed/f")
	a.sh(`ls listed; mkdir made; touch listed/first made/first`)
	a.s3.proxy.Reset()
	a.sh(`for i in {1..10}; do for d in listed made; do echo $i > $d/unsaved$i; mv $d/unsaved$i $d/$i; done; done`)
	for _, r := range a.s3.proxy.Requests() {
		if strings.Contains(r.Path+r.Query, "unsaved") && (r.Op == testenv.OpHead || r.Op == testenv.OpList) {
			a.t.Errorf("the bucket was asked: %+v", r)
		}
	}
}

// isOpen says whether write-back takes a file for one that its writer has not closed.
func (s *site) isOpen(name string, want bool) error {
	out, err := s.up.try("pending", "-o", "json", "/"+filepath.Join(s.dir, name))
	if strings.Contains(out, `"open"`) != want {
		err = errors.Join(err, fmt.Errorf("pending: %s", out))
	}
	return err
}

func closesEndOpenStates(a, b *site) {
	empty, synced, written := a.create("empty", ""), a.create("synced", ""), a.create("written", "text")
	a.ok(errors.Join(a.isOpen("empty", true), synced.Sync(), a.isOpen("synced", false), written.Close(), a.isOpen("written", false), empty.Close()))
	eventually(a.t, "the last close is told", func() error { return a.isOpen("empty", false) })
	a.pause(`exec 7> redirected; /bin/true`)
	a.ok(a.isOpen("redirected", true))
	a.t.Run("by time", func(t *testing.T) {
		testmode.Long(t)
		log := a.create("log", "line")
		eventually(t, "it is committed", func() error { return b.shows("log", "line") })
		must.OK(t, errors.Join(a.isOpen("log", true), log.Close(), a.isOpen("log", false)))
	})
}

// An outsider replaces the key of a file that is open, and has nothing pending.
func droppedFilesAreCommitted(a, _ *site) {
	a.sh(`ls ..`)
	f := a.create("f", "ours")
	a.ok(f.Sync())
	a.flushed()
	a.seed("theirs", "f")
	eventually(a.t, "the file has left the tree", func() error {
		var st unix.Stat_t
		if err := errors.Join(a.shows("f", "theirs"), unix.Fstat(int(f.Fd()), &st)); err != nil || st.Nlink != 0 {
			return errors.Join(err, fmt.Errorf("it has %d links", st.Nlink))
		}
		return nil
	})
	a.ok(f.Truncate(0))
	_, err := f.WriteAt([]byte("later"), 0)
	a.ok(errors.Join(err, f.Close()))
	a.sh(`test "$(cat ../.millrace-conflicts/*/dropped/f)" = later; rm -r ../.millrace-conflicts`)
	a.has("f", "theirs")
}

// retriesEndAtObjects: an open that the kernel repeats finds an object. The thread's next open of that name is no repetition.
func retriesEndAtObjects(a, b *site) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	a.sh(`mkdir d; touch d/f`)
	m, text := startMapper(a.t), longText()[:1<<16]
	a.ok(a.create("f", "ours").Sync())
	a.flushed()
	a.seed("theirs", "f")
	eventually(a.t, "the file has left the tree", func() error { return a.shows("f", "theirs") })
	a.sh(`stat d/f`)
	a.ok(os.WriteFile(b.path("d/f"), []byte(text), 0o644))
	a.maps(m, "d/f", text)
}

func fileSystemRenamesBusyDirectory(a, b *site) {
	s, long := *a, longText()
	s.s3, s.local, s.dir = nil, a.t.TempDir(), "disk"
	s.ok(os.MkdirAll(filepath.Join(s.local, "disk/a/d"), 0o755))
	for _, name := range []string{"a/d/read", "a/d/log", "a/untouched"} {
		s.plant(name, long)
	}
	s.up.run("ufs", "add", "/disk", "file://"+s.local+"/disk", "--ufs-opt", "write=back")
	s.up.run("status", "--wait", "1m")
	s.up.run("sync", "/")
	read, log, made := s.open("a/d/read", os.O_RDONLY, ""), s.open("a/d/log", os.O_WRONLY|os.O_APPEND, "+"), s.create("a/d/made", "new")
	s.sh(`cd a/d; mv "$0/a" "$0/b"; echo here > new; test "$(ls | xargs)" = 'log made new read'; test ! -e "$0/a"`)
	s.reads(read, long)
	s.ok(errors.Join(log.Close(), made.Close(), s.shows("b/d/log", long+"+"), s.shows("b/untouched", long), b.shows("../disk/b/d/made", "new")))
	s.flushed("a/d/made", "a/untouched")
}

func viewsOfWriteBack(a, _ *site) {
	a.seed("old", "object")
	a.sh(`echo -n 1 > f; ln -s f link; ln -s . self`)
	inside := a.mountAgain("", "--path", "/"+a.dir)
	inside.dir = ""
	views := otherMounts{inside, a.mountAgain("ro"), a.mountAgain("no_open")}
	for _, text := range []string{"22", "333"} {
		for _, m := range views {
			m.ok(m.shows("object", "old"))
			m.sh(`cmp link self/f; test "$(find . -type l | sort | xargs)" = './link ./self'`)
		}
		inside.put("f", text)
		inside.put(text, text)
		for _, m := range views {
			m.ok(errors.Join(m.shows("f", text), m.shows(text, text)))
		}
	}
	views[1].locked("object")
	a.fails(tryLock(inside.open("object", os.O_RDWR, ""), unix.LOCK_SH), unix.EWOULDBLOCK)
}

// Each mount has the kernel's lock of the directory while it waits for the other to drop a name there.
func mountsChangeOneDirectory(a, b *site) {
	var names []string
	for i := range 20 {
		names = append(names, fmt.Sprint("a", i), fmt.Sprint("b", i))
	}
	a.seed("old", names...)
	a.sh(`change() { for i in {0..19}; do cat "$1"/$3$i || :; mv "$1"/$2$i "$1"/$2$i.moved; echo $i > "$1"/$2$i; done; }
		ls -l . "$1"; change . a b & one=$!; change "$1" b a; wait $one; test "$(ls | wc -l)" = 80; diff -r . "$1"`, b.path(""))
	if log := a.up.Log(); strings.Contains(log, "does not confirm invalidations") {
		a.t.Errorf("a change has waited in vain:\n%s", log)
	}
}

// TestUntouchedReadsUnderWriteBack compares with the same keys in a read-only under-store, which is nested.
func TestUntouchedReadsUnderWriteBack(t *testing.T) {
	t.Parallel()
	var keys []string
	for i := range 40 {
		keys = append(keys, fmt.Sprint("data/", i))
	}
	a, b := newBackMounts(t, "back", keys...)
	a.up.run("ufs", "add", "/ro", a.s3.URI("data"))
	master := a.up.role("master")
	calls := func(dir string) (n int64) {
		for _, sign := range []int64{-1, 1} {
			n += sign * (master.metric("millrace_master_metadata_cache_hits_total") + master.metric("millrace_master_metadata_cache_misses_total"))
			if sign < 0 {
				b.sh(`cd $1; ls -l; cat *; test ! -e missing`, dir)
			}
		}
		return n
	}
	if cold := min(calls("ro"), calls("data")); cold == 0 {
		t.Fatal("the calls are not counted")
	}
	eventually(t, "the last invalidation of the start has arrived", func() error {
		if readOnly, back := calls("ro"), calls("data"); back > readOnly || back > 0 {
			return fmt.Errorf("%d calls under write-back, %d without", back, readOnly)
		}
		return nil
	})
	a.put("f", "text")
	a.fails(os.Rename(a.path("f"), a.path("ro/f")), unix.EROFS)
}

func TestWriteModeChangesUnderMounts(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	a, b := newBackMounts(t, "through", "d/read", "d/log", "lock")
	holder := a.locked("lock")
	if _, err := a.up.try("ufs", "set", "/", "write=back"); err == nil || !strings.Contains(err.Error(), "/lock is locked") {
		t.Fatalf("a switch under a lock: %v", err)
	}
	a.ok(tryLock(holder, unix.LOCK_UN))
	for _, mode := range []string{"back", "through", "back"} {
		before, err := os.ReadFile(a.path("d/log"))
		a.ok(err)
		reader, log, made := a.open("d/read", os.O_RDONLY, ""), a.open("d/log", os.O_WRONLY|os.O_APPEND, "+"), a.create("d/made", "one")
		a.up.run("ufs", "set", "/", "write="+mode)
		if holder != nil { // its lock would be one of the path, and the other's one of the inode
			next := b.locked("lock")
			a.fails(tryLock(holder, unix.LOCK_EX), unix.ESTALE)
			a.ok(errors.Join(holder.Close(), next.Close()))
			holder = nil
		}
		a.write(made, " two")
		a.sh(`mv d/made d/$1; echo new > d/tmp; mv d/tmp d/new; mkdir d/sub; rmdir d/sub`, mode)
		a.ok(errors.Join(made.Close(), log.Close(), b.shows("d/"+mode, "one two"), b.shows("d/log", string(before)+"+")))
		a.reads(reader, "d/read")
		a.ok(reader.Close())
		a.flushed("d/made", "d/tmp")
		if mode == "back" {
			a.ok(errors.Join(os.Symlink("new", a.path("d/link")), os.Remove(a.path("d/link"))))
			continue
		}
		eventually(t, "the tree is removed", func() error {
			if out := a.up.run("ufs", "ls", "-o", "json"); strings.Contains(out, `"write_back"`) {
				return errors.New(out)
			}
			return nil
		})
		a.sh(`echo through >> d/new; mv d/new d/last`)
		a.has("d/last", "new\nthrough\n")
		a.fails(os.Symlink("new", a.path("d/link")), unix.EOPNOTSUPP)
	}
}
