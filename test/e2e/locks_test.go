package e2e_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// TestLocksAcrossMounts runs each case in a directory of its own, which a and b show in two mounts.
func TestLocksAcrossMounts(t *testing.T) {
	t.Parallel()
	slow := func(test func(a, b *site)) func(a, b *site) {
		return func(a, b *site) { long(func(a *site) { test(a, b) })(a) }
	}
	cases := map[string]func(a, b *site){
		"exclude": locksExclude, "ranges": rangesExclude, "handover": locksHandOver, "readers": lockingReaders, "new": newLockFiles,
		"first-read": firstReadsFindTheNewVersion, "moved": movedFilesAreNotLockedTwice,
		"renamed": lockedFilesAreRenamed, "others": holdersSeeOtherFiles, "beside": opensBesideWriters,
		"wal-index": walIndexHasOneMount, "exits": locksEndWithTheirProcess, "wal": slow(walOfTwoMounts),
		"counters": slow(countersOfTwoMounts), "sqlite": slow(sqliteOfTwoMounts), "options": slow(lockOptions),
	}
	for _, kind := range []string{"native", "s3", "local"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var first *site
			if kind == "local" {
				testmode.Long(t)
			}
			if kind == "native" {
				first = newNativeSite(t)
			} else {
				first = newSite(t, kind)
			}
			second := first.mountAgain("")
			for _, name := range slices.Sorted(maps.Keys(cases)) {
				t.Run(name, func(t *testing.T) {
					a, b := *first, *second
					a.t, a.dir, b.t, b.dir = t, name, t, name
					a.ok(os.Mkdir(a.path(""), 0o755))
					cases[name](&a, &b)
				})
			}
		})
	}
}

// lockRange is F_OFD_SETLK, whose owner is the open file.
func lockRange(f *os.File, kind int16, start, length int64) error {
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind, Start: start, Len: length})
}

// lists requires what `millrace locks` says of the directory: path, kind, mode and range of each.
func (s *site) lists(want ...string) {
	s.t.Helper()
	out, err := s.up.try("locks", "-o", "json", s.path(""))
	var all []struct {
		Path   string          `json:"path"`
		Kind   string          `json:"kind"`
		Mode   string          `json:"mode"`
		Client string          `json:"client"`
		Start  int64           `json:"start"`
		End    json.RawMessage `json:"end"`
		PID    int             `json:"pid"`
	}
	s.ok(errors.Join(err, json.Unmarshal([]byte(out), &all)))
	var got []string
	for _, l := range all {
		got = append(got, fmt.Sprintf("%s %s %s %d-%s", strings.TrimPrefix(l.Path, "/"+s.dir+"/"), l.Kind, l.Mode, l.Start, l.End))
		if l.PID != os.Getpid() || !strings.HasPrefix(l.Client, "mount /") {
			s.t.Errorf("the holder is process %d of %q", l.PID, l.Client)
		}
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("the locks are %q, want %q", got, want)
	}
}

func locksExclude(a, b *site) {
	a.put("f", "text")
	holder, other := a.locked("f"), b.open("f", os.O_RDONLY, "")
	a.fails(tryLock(other, unix.LOCK_SH), unix.EWOULDBLOCK)
	a.lists("f flock exclusive 0-null")
	table, err := a.up.try("locks")
	if a.ok(err); !strings.Contains(table, "mount "+a.up.MountPoint+" on ") {
		a.t.Errorf("the holder's mount is not in\n%s", table)
	}
	a.ok(errors.Join(tryLock(holder, unix.LOCK_SH), tryLock(other, unix.LOCK_SH), tryLock(other, unix.LOCK_UN)))

	killed, waiter := b.lockWaiter("f"), b.lockWaiter("f")
	b.sh(`flock -w 0.01 -E 7 f true || test $? = 7`)
	a.ok(killed.Process.Kill())
	_ = killed.Wait() // it was killed
	a.ok(errors.Join(holder.Close(), waiter.Wait(), unix.Flock(int(other.Fd()), unix.LOCK_EX), tryLock(other, unix.LOCK_UN)))
	a.lists()
}

func rangesExclude(a, b *site) {
	a.put("f", "text")
	ours, theirs := a.open("f", os.O_RDWR, ""), b.open("f", os.O_RDWR, "")
	a.ok(unix.FcntlFlock(ours.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Len: 30}))
	a.ok(unix.FcntlFlock(ours.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: 10, Len: 20}))
	a.fails(lockRange(theirs, unix.F_RDLCK, 9, 2), unix.EAGAIN)
	a.ok(errors.Join(lockRange(theirs, unix.F_RDLCK, 10, 0), tryLock(theirs, unix.LOCK_EX), tryLock(theirs, unix.LOCK_UN)))
	a.lists("f fcntl exclusive 0-9", "f fcntl shared 10-29", "f fcntl shared 10-null")
	for f, call := range map[*os.File]int{ours: unix.F_OFD_GETLK, theirs: unix.F_GETLK} {
		got := unix.Flock_t{Type: unix.F_RDLCK, Start: 5}
		if a.ok(unix.FcntlFlock(f.Fd(), call, &got)); got.Type != unix.F_WRLCK || got.Start != 0 || got.Len != 10 || got.Pid > 0 {
			a.t.Errorf("in %s, %+v is in the way", f.Name(), got)
		}
	}
	a.ok(a.open("f", os.O_RDWR, "").Close()) // the close of any descriptor frees the locks of its process
	a.ok(lockRange(theirs, unix.F_WRLCK, 0, 0))
}

// locksHandOver has two descriptors that stay open take turns.
func locksHandOver(a, b *site) {
	a.put("f", "first")
	files, text := []*os.File{a.open("f", os.O_RDWR, ""), b.open("f", os.O_RDWR, "")}, "first"
	for i, next := range []string{"a longer text", "short", "SHORT", "", "the last", "one"} {
		f := files[i%2]
		lock, unlock := func() error { return tryLock(f, unix.LOCK_EX) }, func() error { return tryLock(f, unix.LOCK_UN) }
		if i >= 3 {
			lock, unlock = func() error { return lockRange(f, unix.F_WRLCK, 0, 0) }, func() error { return lockRange(f, unix.F_UNLCK, 0, 0) }
		}
		a.ok(lock())
		if end, err := f.Seek(0, io.SeekEnd); err != nil || end != int64(len(text)) {
			a.t.Fatalf("%q ends at %d, %v", text, end, err)
		}
		a.reads(f, text)
		_, err := f.WriteAt([]byte(next), 0)
		a.ok(errors.Join(err, f.Truncate(int64(len(next))), unlock()))
		text = next
	}
	a.ok(errors.Join(files[0].Close(), files[1].Close()))
	a.has("f", text)
}

func lockingReaders(a, b *site) {
	a.put("db", "old")
	rewrite := func(text string) {
		f := a.open("db", os.O_RDWR, "")
		a.ok(lockRange(f, unix.F_WRLCK, 0, 0))
		a.write(f, text)
		a.ok(errors.Join(lockRange(f, unix.F_UNLCK, 0, 0), f.Close()))
	}
	early := b.open("db", os.O_RDONLY, "")
	a.ok(errors.Join(lockRange(early, unix.F_RDLCK, 0, 0), lockRange(early, unix.F_UNLCK, 0, 0)))
	b.reads(early, "old")
	rewrite("new")
	a.ok(lockRange(early, unix.F_RDLCK, 0, 0))
	b.reads(early, "new")
	a.ok(lockRange(early, unix.F_UNLCK, 0, 0))
	a.lists()

	later := b.open("db", os.O_RDONLY, "")
	b.reads(later, "new")
	rewrite("longer")
	a.ok(tryLock(later, unix.LOCK_SH))
	b.reads(later, "longer")
	b.reads(early, "longer")
	if a.ok(tryLock(later, unix.LOCK_UN)); a.native {
		return
	}

	// A reader that takes no lock would get bytes of two versions.
	bystander := b.open("db", os.O_RDONLY, "")
	b.reads(bystander, "longer")
	rewrite("LONGER")
	a.fails(tryLock(later, unix.LOCK_SH), unix.ESTALE)
	a.ok(errors.Join(bystander.Close(), tryLock(later, unix.LOCK_SH)))
	b.reads(later, "LONGER")
}

// newLockFiles has both mounts make the same lock file at once.
func newLockFiles(a, b *site) {
	winner, loser := a.open("pid", os.O_RDWR|os.O_CREATE, ""), b.open("pid", os.O_RDWR|os.O_CREATE, "")
	a.ok(tryLock(winner, unix.LOCK_EX))
	a.write(winner, "42")
	a.fails(tryLock(loser, unix.LOCK_EX), unix.EWOULDBLOCK)
	a.ok(errors.Join(loser.Close(), winner.Close()))
	a.has("pid", "42")

	first, second := a.open("n", os.O_RDWR|os.O_CREATE, ""), b.open("n", os.O_RDWR|os.O_CREATE, "")
	a.ok(tryLock(first, unix.LOCK_EX))
	a.write(first, "1")
	a.ok(errors.Join(first.Close(), unix.Flock(int(second.Fd()), unix.LOCK_EX)))
	b.reads(second, "1")
}

func lockedFilesAreRenamed(a, b *site) {
	a.put("f", "text")
	holder := a.locked("f")
	a.ok(os.Rename(b.path("f"), b.path("g")))
	next := b.open("g", os.O_RDWR, "")
	a.fails(tryLock(next, unix.LOCK_SH), unix.EWOULDBLOCK)
	a.fails(tryLock(a.open("g", os.O_RDONLY, ""), unix.LOCK_SH), unix.EWOULDBLOCK)
	a.ok(tryLock(b.create("f", ""), unix.LOCK_EX))

	// Who removes a lock file before unlocking it has the next holder check whether it still has its name.
	a.ok(errors.Join(os.Remove(a.path("g")), holder.Close(), unix.Flock(int(next.Fd()), unix.LOCK_EX)))
	_, err := os.Stat(b.path("g"))
	a.fails(err, os.ErrNotExist)
	a.ok(next.Close())

	// An empty file that follows an empty one is another file, although a bucket has one ETag for both.
	putEmpty := func() { // the close commits later if the mount's search of /proc takes too long
		f := a.create("empty", "")
		a.ok(errors.Join(f.Sync(), f.Close()))
	}
	for _, flags := range []int{os.O_RDONLY, os.O_RDWR} {
		putEmpty()
		removed := b.open("empty", flags, "")
		a.ok(os.Remove(b.path("empty")))
		putEmpty()
		ours, err := removed.Stat()
		a.ok(err)
		theirs, err := os.Stat(b.path("empty"))
		if a.ok(err); os.SameFile(ours, theirs) {
			a.t.Errorf("the file that was open with flags %d has the number of its successor", flags)
		}
		a.ok(errors.Join(removed.Close(), os.Remove(a.path("empty"))))
	}
}

// movedFilesAreNotLockedTwice has descriptors ask for a lock after another mount has renamed their file.
func movedFilesAreNotLockedTwice(a, b *site) {
	refusal := unix.ESTALE
	if a.native {
		refusal = unix.EWOULDBLOCK
	}
	for i, flags := range []int{os.O_RDONLY, os.O_RDWR} {
		from, to := fmt.Sprint("from", i), fmt.Sprint("to", i)
		a.put(from, "text")
		removed := b.open(from, os.O_RDONLY, "")
		a.ok(errors.Join(os.Remove(a.path(from)), tryLock(removed, unix.LOCK_EX), removed.Close()))

		a.put(from, "next")
		early := b.open(from, flags, "")
		a.ok(os.Rename(a.path(from), a.path(to)))
		a.locked(to)
		a.fails(tryLock(early, unix.LOCK_EX), refusal)
		a.fails(tryLock(early, unix.LOCK_SH), refusal) // a writer's file has lost its name by now
	}
	a.put("shell", "text")
	b.sh(`exec 8< shell; mv "$1/shell" "$1/done"; exec 9< "$1/done"; flock 9; ! flock -n 8`, a.path(""))
}

func holdersSeeOtherFiles(a, b *site) {
	a.sh(`mkdir dir; touch lock gone moved; echo 1 > grown`)
	b.sh(`stat dir gone moved grown
		flock "$1/lock" sh -c 'cd "$0"; rmdir dir; rm gone; mv moved there; echo 2 >> grown' "$1"
		flock lock sh -ec 'for name in dir gone moved; do test ! -e $name; done; test "$(stat -c %s grown)" = 4'`, a.path(""))
}

// opensBesideWriters needs no lock: an open sees a close also where the file is open for writing.
func opensBesideWriters(a, b *site) {
	a.put("log", "1")
	log := b.open("log", os.O_WRONLY|os.O_APPEND, "")
	a.ok(a.open("log", os.O_WRONLY|os.O_APPEND, "2").Close())
	b.ok(b.shows("log", "12"))
	b.write(log, "3")
	a.ok(log.Close())
	a.has("log", "123")

	a.put("f", "old")
	reader := b.open("f", os.O_RDWR, "")
	b.reads(reader, "old")
	a.put("f", "newer")
	b.ok(b.shows("f", "newer"))
	if a.native {
		b.reads(reader, "newer")
	} else if got, err := io.ReadAll(reader); err == nil && string(got) != "old" || err != nil && !errors.Is(err, unix.ESTALE) {
		a.t.Errorf("the descriptor of the old version reads %q, %v", got, err)
	}
	a.ok(reader.Close())
}

func countersOfTwoMounts(a, b *site) {
	a.sh(`echo 0 | tee rewritten guarded > renamed
		raise() {
			cd "$1"
			for i in $(seq 10); do
				flock rewritten sh -c 'v=$(cat rewritten); echo $((v + 1)) > rewritten'
				(flock 9; echo $(($(cat renamed) + 1)) > tmp; mv tmp renamed) 9> lock
				(flock 9; echo x >&9) 9>> log
				for try in $(seq 1000); do
					(flock 9; test "$(stat -Lc %i /dev/fd/9)" = "$(stat -c %i removed || :)" || exit 7
						echo $(($(cat guarded) + 1)) > guarded; rm removed) 9<> removed && break || test $? = 7
				done
			done
		}
		for dir in . . "$1" "$1"; do raise "$dir" & pids+=($!); done
		for pid in "${pids[@]}"; do wait $pid; done`, b.path(""))
	a.has("rewritten", "40\n")
	a.has("renamed", "40\n")
	a.has("guarded", "40\n")
	a.has("log", strings.Repeat("x\n", 40))
}

func sqliteOfTwoMounts(a, b *site) {
	testenv.RequireCommand(a.t, "sqlite3", "--version")
	a.sh(`sql() { sqlite3 -bail -cmd '.timeout 120000' "$1/db"; }
		sql . <<< 'create table t(n, b); insert into t select 0, randomblob(500) from generate_series(1, 100)'
		for dir in . . "$1" "$1"; do
			printf 'update t set n = n + 1; select count(distinct n) from t;\n%.0s' $(seq 15) | sql "$dir" | grep -cx 1 | grep -x 15 & pids+=($!)
		done
		for pid in "${pids[@]}"; do wait $pid; done
		test "$(sql "$1" <<< 'vacuum; pragma integrity_check; select sum(n) from t' | xargs)" = 'ok 6000'`, b.path(""))
}

func lockOptions(a, _ *site) {
	a.put("f", "text")
	a.locked("f")
	a.fails(tryLock(a.mountAgain("ro").open("f", os.O_RDONLY, ""), unix.LOCK_SH), unix.EWOULDBLOCK)
	local := a.mountAgain("locks=local")
	local.locked("f")
	a.fails(tryLock(local.open("f", os.O_RDWR, ""), unix.LOCK_SH), unix.EWOULDBLOCK)
	a.lists("f flock exclusive 0-null")
}
