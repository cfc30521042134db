package native

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/ufs"
)

// The rules of write-back that the model reaches badly.

func withRig(t *testing.T, options map[string]string, test func(*rig)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { test(newRig(t, 1, "s3://bucket", options)) })
}

func (r *rig) save(p, data string) {
	r.t.Helper()
	_, err := r.write(p, r.whole(data))
	must.OK(r.t, err)
}

// keyStep commits a step of which the uploader knows nothing.
func (r *rig) keyStep(kind api.TreeKeyStep_Kind, key string) {
	steps := &api.TreeKeySteps{Steps: []*api.TreeKeyStep{{Kind: kind, Key: []byte(key)}}}
	r.commit(&api.TreeOp{Volume: volume, TimeNs: time.Now().UnixNano(), Change: &api.TreeOp_KeySteps{KeySteps: steps}})
}

// attempts counts those for the paths that begin with a prefix.
func (r *rig) attempts(prefix string) (n int) {
	r.locked(func() {
		n = len(slices.DeleteFunc(slices.Clone(r.bucket.attempts), func(p string) bool { return !strings.HasPrefix(p, prefix) }))
	})
	return n
}

// wantObjects takes "key=data" for each object but the markers of directories.
func (r *rig) wantObjects(want ...string) {
	r.t.Helper()
	var got []string
	for key, o := range r.snapshot() {
		if !strings.HasSuffix(key, "/") {
			got = append(got, key+"="+o.data)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		r.t.Fatalf("the bucket has %q, want %q", got, want)
	}
}

func (r *rig) wantChildren(dir string, want ...string) {
	r.t.Helper()
	files, err := r.list(func(l *leader) iter.Seq2[namespace.File, error] {
		return l.Namespace.Ordered(l.ctx, "/"+dir, namespace.Part{}, nil)
	})
	var got []string
	for _, f := range files {
		got = append(got, describe(&f))
	}
	if err != nil || !slices.Equal(got, want) {
		r.t.Fatalf("%q has %q, %v, want %q", dir, got, err, want)
	}
}

// wantFailed takes "path STATE" for each key that a flush of all names.
func (r *rig) wantFailed(want ...string) []*api.PendingKey {
	r.t.Helper()
	var got []string
	failed := r.flush("", 0)
	for _, k := range failed {
		got = append(got, fmt.Sprintf("%s %s", k.GetPath(), strings.TrimPrefix(k.GetState().String(), "STATE_")))
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("a flush names %q, want %q", got, want)
	}
	return failed
}

func (r *rig) setAway(d time.Duration) { r.locked(func() { r.bucket.awayUntil = time.Now().Add(d) }) }

func (r *rig) setForeign(key, data string) {
	r.locked(func() { r.bucket.set(key, object{data: data, foreign: true}) })
}

func TestUploadBeginsFiveSecondsAfterTheLastChange(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.save("f", "1")
		r.sleep(4 * time.Second)
		r.save("f", "2")
		r.sleep(4900 * time.Millisecond)
		r.wantObjects()
		r.sleep(3 * time.Second)
		r.wantObjects("f=2")
	})
}

func TestUploadsLetABurstPassForHalfAMinute(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		saved := 0
		burst := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); r.sleep(250 * time.Millisecond) {
				var writers sync.WaitGroup
				for range 60 {
					saved++
					name := fmt.Sprint("f", saved)
					writers.Go(func() { r.save(name, "") })
				}
				writers.Wait()
			}
		}
		if burst(8 * time.Second); r.attempts("f") > 0 {
			t.Fatalf("%d uploads have begun in the burst", r.attempts("f"))
		}
		if r.sleep(9 * time.Second); r.attempts("f") != saved {
			t.Fatalf("%d of %d uploads have begun after the burst", r.attempts("f"), saved)
		}
		if before := saved; testmode.Bulk(t, false, true) {
			if burst(32 * time.Second); r.attempts("f") == before {
				t.Fatal("writing that lasts holds back all uploads")
			}
		}
	})
}

func TestFileThatKeepsChangingGoesOnceAMinute(t *testing.T) {
	for name, c := range map[string]struct {
		pause time.Duration
		open  bool
	}{"busy": {2 * time.Second, false}, "slow": {10 * time.Second, false}, "open": {10 * time.Second, true}} {
		t.Run(name, func(t *testing.T) {
			withRig(t, nil, func(r *rig) {
				for time.Since(r.began) < 5*time.Minute+30*time.Second {
					commit := r.whole(time.Now().String())
					commit.Open = c.open
					_, err := r.write("log", commit)
					must.OK(r.t, err)
					r.sleep(c.pause)
				}
				if n := r.attempts("log"); n < 4 || n > 6 {
					r.t.Errorf("%d uploads in five minutes and a half", n)
				}
			})
		})
	}
}

func TestOpenFileHoldsBackNoMarker(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		_, err := r.change(&api.TreeMake{At: named("log"), Type: syscall.S_IFREG, Open: true})
		must.OK(r.t, err)
		r.save("_SUCCESS", "")
		r.sleep(10 * time.Second)
		r.wantObjects("_SUCCESS=")
	})
}

func TestMarkerHurriesAFileThatKeepsChanging(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.save("log", "1")
		r.save("old", "1")
		r.sleep(10 * time.Second)
		r.save("log", "2")
		must.OK(r.t, r.edit(edit.Request{Op: edit.Remove, Path: "/old"}))
		r.sleep(10 * time.Second)
		r.wantObjects("log=1", "old=1")
		r.save("_SUCCESS", "")
		r.sleep(10 * time.Second)
		r.wantObjects("_SUCCESS=", "log=2")
	})
}

func TestWritersWaitAtPendingLimit(t *testing.T) {
	withRig(t, map[string]string{ufs.OptionPendingLimit: "10B"}, func(r *rig) {
		isFull := func(p string, inode uint64) bool {
			commit := r.whole("0123456789")
			commit.Inode = inode
			reply, err := r.write(p, commit)
			must.OK(r.t, err)
			return reply.GetFull()
		}
		must.OK(r.t, r.edit(edit.Request{Op: edit.Mkdir, Path: "/d"}))
		inode, err := r.change(&api.TreeMake{At: named("d/a"), Type: syscall.S_IFREG})
		must.OK(r.t, err)
		r.setAway(time.Hour)
		for range 2 {
			if isFull("", inode) {
				r.t.Fatal("a file waits for its own bytes")
			}
		}
		if !isFull("d/b", 0) {
			r.t.Fatal("a commit passes the limit")
		}
		r.setAway(0)
		for began := time.Now(); isFull("d/b", 0); {
			if time.Since(began) > 4*time.Second {
				r.t.Fatal("a writer that waits does not hurry the uploads")
			}
		}
	})
}

func TestWorkGoesOnDuringAnOutage(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.setForeign("listed/gone", "1")
		r.setForeign("listed/old", "2")
		r.wantChildren("", "listed/")
		r.wantChildren("listed", "listed/gone of 1", "listed/old of 1")
		must.OK(r.t, r.edit(edit.Request{Op: edit.Remove, Path: "/listed/gone"}))
		r.wantFailed()
		r.skip(time.Hour) // the listings expire, and the tree forgets the delete
		r.sleep(2 * time.Second)

		r.setAway(10 * time.Minute)
		began := time.Now()
		r.save("listed/tmp/x", "3")
		must.OK(r.t, r.edit(edit.Request{Op: edit.Rename, Path: "/listed/tmp", To: "/listed/new"}))
		r.wantChildren("listed", "listed/new/", "listed/old of 1")
		if time.Since(began) > 5*time.Second {
			r.t.Errorf("the writer has waited for %v", time.Since(began))
		}
		r.sleep(10*time.Minute + 15*time.Second)
		r.wantObjects("listed/new/x=3", "listed/old=2")
	})
}

func TestForgottenFileIsListedDuringAnOutage(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.save("f", "1")
		r.wantFailed()
		for len(r.files()) > 0 { // it loses its segments, and then its inode
			r.skip(25 * time.Hour)
			r.sleep(5 * time.Second)
		}
		r.wantChildren("", "f of 1")
		r.skip(2 * time.Minute) // the listing expires, and the key's record stays
		r.setAway(time.Minute)
		r.wantChildren("", "f of 1")
	})
}

func TestDirectoryMovesIntoOneThatHasReplacedAFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, "file:///dir", nil)
		r.setForeign("moved/f", "1")
		r.setForeign("empty/", "")
		r.setForeign("target", "2")
		must.OK(t, r.edit(edit.Request{Op: edit.Remove, Path: "/target"}))
		must.OK(t, r.edit(edit.Request{Op: edit.Rename, Path: "/empty", To: "/target"}))
		must.OK(t, r.edit(edit.Request{Op: edit.Rename, Path: "/moved", To: "/target/moved"}))
		r.wantFailed()
		r.wantObjects("target/moved/f=1")
	})
}

// Raft has committed the beginning of the flush's attempt, and has lost its answer.
func TestFlushRetriesARefusalWhoseAttemptWasNeverSent(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.locked(func() { r.bucket.refused["f"] = true })
		r.save("f", "1")
		r.wantFailed("/f REFUSED")
		r.locked(func() { clear(r.bucket.refused) })
		r.sleep(time.Minute)
		r.keyStep(api.TreeKeyStep_KIND_BEGIN, "f")
		r.wantFailed()
		r.wantObjects("f=1")
	})
}

func TestRefusedRenameHidesNothingDuringAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, "file:///dir", nil)
		r.setForeign("dir/", "")
		r.setForeign("dir/f", "1")
		r.setForeign("file", "2")
		r.wantChildren("", "dir/", "file of 1")
		if err := r.edit(edit.Request{Op: edit.Rename, Path: "/dir", To: "/file"}); !errors.Is(err, errs.NotDir) {
			t.Fatalf("the rename: %v", err)
		}
		r.skip(time.Hour)
		r.setAway(time.Minute)
		r.wantChildren("", "dir/", "file of 1")
	})
}

// TestOutageCostsLittle wants the requests and the scheduler's work not to grow with the backlog.
func TestOutageCostsLittle(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.setAway(time.Hour)
		for i := range testmode.Bulk(t, 5000, 100_000) {
			made := &api.TreeMake{At: &api.TreeName{Path: fmt.Append(nil, "f", i)}, Type: syscall.S_IFREG}
			r.commit(&api.TreeOp{Volume: volume, TimeNs: time.Now().UnixNano(), Change: &api.TreeOp_Make{Make: made}})
		}
		r.sleep(10 * time.Second)
		attempts, reads := r.attempts(""), r.reads.Load()
		r.sleep(time.Minute)
		if attempts, reads = r.attempts("")-attempts, r.reads.Load()-reads; attempts < 10 || attempts > 31 || reads > 2000 {
			r.t.Errorf("%d attempts and %d transactions in a minute", attempts, reads)
		}
		if b := r.current().Uploader.Backlog(r.mount()); !strings.Contains(b.GetCause(), errAway.Error()) {
			r.t.Errorf("the backlog is %v", b)
		}
	})
}

func TestKeysThatKeepFailingStarveNoOthers(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		for i := range 20 {
			r.locked(func() { r.bucket.failing[fmt.Sprint("bad", i)] = true })
			r.save(fmt.Sprint("bad", i), "x")
		}
		r.sleep(time.Minute)
		r.save("good", "y")
		r.sleep(10 * time.Second)
		r.wantObjects("good=y")
	})
}

func TestRefusalHoldsBackOnlyItsDirectory(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.locked(func() { r.bucket.refused["a/x"], r.bucket.refused["c/x"] = true, true })
		for _, p := range []string{"a/x", "a/_SUCCESS", "b/_SUCCESS", "c/x", "c/_SUCCESS"} {
			r.save(p, "1")
		}
		r.wantFailed("/a/_SUCCESS HELD", "/a/x REFUSED", "/c/_SUCCESS HELD", "/c/x REFUSED")
		r.wantObjects("b/_SUCCESS=1")

		if given := r.discard("c", false); len(given) != 1 || string(given[0].GetPath()) != "/c/x" {
			r.t.Fatalf("discarded: %v", given)
		}
		r.locked(func() { clear(r.bucket.refused) })
		r.sleep(4 * time.Minute)
		r.wantObjects("b/_SUCCESS=1", "c/_SUCCESS=1")
		r.sleep(2 * time.Minute)
		r.wantObjects("a/_SUCCESS=1", "a/x=1", "b/_SUCCESS=1", "c/_SUCCESS=1")
	})
}

func TestBothVersionsSurviveAConflict(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.save("d/f", "ours")
		r.setForeign("d/f", "theirs")
		savedAs := string(r.wantFailed("/d/f CONFLICT")[0].GetSavedAs())
		r.wantFailed("/d/f CONFLICT")
		r.wantObjects(savedAs[1:]+"=ours", "d/f=theirs")
		r.wantChildren("d", "d/f of 6")

		must.OK(r.t, r.edit(edit.Request{Op: edit.Rename, Path: savedAs, To: "/d/f"}))
		r.wantFailed()
		r.wantObjects("d/f=ours")
	})
}

func TestWriterOutlastsTheLossOfItsKey(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.save("f", "one")
		inode, err := r.change(&api.TreeSetAttr{At: named("f")})
		must.OK(r.t, err)
		r.locked(func() { r.open = []uint64{inode} })
		r.wantFailed()
		r.setForeign("f", "theirs")
		r.sleep(5 * time.Minute)
		r.wantChildren("", "f of 6")
		r.sleep(5 * time.Second)

		_, err = r.write("", &api.TreeCommit{Inode: inode, Size: 6, Extents: r.extents(3, "two")})
		must.OK(r.t, err)
		r.wantObjects(string(r.wantFailed("/f CONFLICT")[0].GetSavedAs()[1:])+"=onetwo", "f=theirs")
	})
}

func TestLossOfARenamedObjectIsReported(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.setForeign("old", "1")
		r.wantChildren("", "old of 1")
		r.setAway(time.Minute) // so the rename cannot wait for its copy
		must.OK(r.t, r.edit(edit.Request{Op: edit.Rename, Path: "/old", To: "/new"}))
		r.setForeign("old", "2")
		r.wantFailed("/new REFUSED", "/old HELD")
		r.discard("", false)
		r.wantFailed()
		r.wantObjects("old=2")
	})
}

func TestLinksOfTheTreeAreFollowed(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.setForeign("v1/old", "1")
		for link, target := range map[string]string{"/latest": "v1", "/loop": "loop"} {
			must.OK(r.t, r.edit(edit.Request{Op: edit.Symlink, Path: link, To: target}))
		}
		r.save("latest/new", "22")
		r.wantChildren("latest", "latest/new of 2", "latest/old of 1")
		r.wantChildren("", "latest -> v1", "loop -> loop", "v1/")
		if _, err := r.stat("loop/x", false); !errors.Is(err, errs.NotFound) {
			r.t.Errorf("below a loop: %v", err)
		}
		r.wantFailed()
		r.wantObjects("latest=v1", "loop=loop", "v1/new=22", "v1/old=1")
	})
}

func TestDirectoryOutlastsTheDeletesInIt(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.setForeign("d/f", "1")
		r.locked(func() { r.bucket.failing["d/f"] = true })
		must.OK(r.t, r.edit(edit.Request{Op: edit.Remove, Path: "/d/f"}))
		r.skip(25 * time.Hour)
		r.sleep(5 * time.Second)
		r.wantChildren("d")
	})
}

// Checkpoints are rotated so, also while the workers still have the older one.
func TestRenamedFileArrivesBeforeItsOldNameIsReplaced(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.save("last", "1")
		r.wantFailed()
		r.locked(func() { r.bucket.failing["previous"] = true })
		must.OK(r.t, r.edit(edit.Request{Op: edit.Rename, Path: "/last", To: "/previous"}))
		r.save("last", "2")
		r.sleep(90 * time.Second)
		r.wantObjects("last=1")
		r.locked(func() { clear(r.bucket.failing) })
		r.wantFailed()
		r.wantObjects("last=2", "previous=1")
	})
}

// The refused key is outside of the marker's directory.
func TestMarkerWaitsForAnUploadThatARefusalHoldsBack(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.setForeign("run/part", "old")
		r.locked(func() { r.bucket.refused["elsewhere"] = true })
		must.OK(r.t, r.edit(edit.Request{Op: edit.Rename, Path: "/run/part", To: "/elsewhere"}))
		r.wantFailed("/elsewhere REFUSED", "/run/part HELD")
		r.save("run/part/0", "new")
		r.save("run/_SUCCESS", "done")
		r.sleep(time.Minute)
		r.wantObjects("run/part=old")
		r.locked(func() { clear(r.bucket.refused) })
		r.wantFailed()
		r.wantObjects("elsewhere=old", "run/_SUCCESS=done", "run/part/0=new")
	})
}

func TestFileLeavesTheTreeDuringItsLookup(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.setForeign("f", "1")
		_, err := r.change(&api.TreeSetAttr{At: named("f")})
		must.OK(r.t, err)
		time.AfterFunc(time.Nanosecond, func() { r.keyStep(api.TreeKeyStep_KIND_EVICT, "f") })
		f, err := r.stat("f", true)
		must.OK(r.t, err)
		if data, err := r.readFile(&f.Info); data != "1" {
			r.t.Errorf("it reads %q, %v", data, err)
		}
	})
}

func TestLateDirectoryIsRemovedAfterACheck(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		must.OK(r.t, r.edit(edit.Request{Op: edit.Mkdir, Path: "/d"}))
		r.keyStep(api.TreeKeyStep_KIND_BEGIN, "d/") // which gets no answer
		r.wantFailed()
		must.OK(r.t, r.edit(edit.Request{Op: edit.Remove, Path: "/d", Dir: true}))
		must.OK(r.t, r.current().Uploader.Check(r.t.Context(), r.mount(), "d/"))
		r.wantFailed()
		r.locked(func() { r.bucket.set("d/", object{}) })
		if r.sleep(time.Minute); r.snapshot().isDir("d") {
			r.t.Error("the directory stays")
		}
	})
}

func TestDiscardLeavesAnotherLinkItsBytes(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.setForeign("f", "1")
		inode, err := r.change(&api.TreeSetAttr{At: named("f"), Attr: &api.AttrChange{Mode: new(uint32(0o600))}})
		must.OK(r.t, err)
		_, err = r.change(&api.TreeLink{Inode: inode, At: named("link")})
		must.OK(r.t, err)
		r.discard("f", true)
		r.wantFailed()
		r.wantObjects("f=1", "link=1")
	})
}

func TestLinkKeepsItsBytesWhenAFileHidesTheirDirectory(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.setForeign("d/f", "1")
		inode, err := r.change(&api.TreeSetAttr{At: named("d/f")})
		must.OK(r.t, err)
		_, err = r.change(&api.TreeLink{Inode: inode, At: named("link")})
		must.OK(r.t, err)
		r.setForeign("d", "theirs")
		_, err = r.stat("d", true)
		must.OK(r.t, err)
		r.wantFailed()
		r.wantObjects("d/f=1", "d=theirs", "link=1")
		if f, err := r.stat("d", true); err != nil || describe(&f) != "d of 6" {
			r.t.Errorf("afterwards it is %s, %v", describe(&f), err)
		}
	})
}

// A directory whose delete had no answer does not keep a file in its place from being found gone.
func TestRemovedFileUncoversADirectory(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		must.OK(r.t, r.edit(edit.Request{Op: edit.Mkdir, Path: "/d"}))
		r.wantFailed()
		must.OK(r.t, r.edit(edit.Request{Op: edit.Remove, Path: "/d", Dir: true}))
		r.save("d", "ours")
		r.setForeign("d/x", "theirs")
		r.locked(func() { r.faults.request = 1 })
		r.sleep(time.Minute)
		r.locked(func() { r.faults.request = 0 })
		r.wantFailed()
		r.wantObjects("d/x=theirs", "d=ours")

		r.locked(func() { delete(r.bucket.objects, "d") })
		if f, err := r.stat("d", true); err != nil || describe(&f) != "d/" {
			r.t.Errorf("it is %s, %v", describe(&f), err)
		}
	})
}

func TestListShowsADirectoryThatComesAboutMeanwhile(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		var want []string
		for i := range 20 {
			dir := fmt.Sprintf("d%02d/", i)
			r.save(dir+"f", "1")
			r.sleep(4900 * time.Millisecond)
			for want = append(want, dir); r.current().Uploader.Backlog(r.mount()).GetKeys() > 0; {
				must.OK(r.t, r.current().Namespace.Expire("/", false))
				r.wantChildren("", want...)
			}
		}
	})
}

func TestListsGoOnOverManyPages(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		var want []string
		for i := range 3 * pageSize {
			p := fmt.Sprintf("f%04d", i)
			if want = append(want, p+" of 0"); i%3 == 0 {
				r.setForeign(p, "")
				continue
			}
			made := &api.TreeMake{At: &api.TreeName{Path: []byte(p)}, Type: syscall.S_IFREG, Open: true}
			r.commit(&api.TreeOp{Volume: volume, TimeNs: time.Now().UnixNano(), Change: &api.TreeOp_Make{Make: made}})
		}
		r.wantChildren("", want...)
		pending, l := 0, r.current()
		for page := (&api.ListPendingReply{}); pending == 0 || len(page.GetCursor()) > 0; pending += len(page.GetKeys()) {
			var err error
			page, err = l.ListPending(l.ctx, &api.ListPendingRequest{Path: []byte("/"), After: page.GetCursor()})
			must.OK(r.t, err)
		}
		if pending != 2*pageSize {
			r.t.Errorf("%d keys are pending", pending)
		}
	})
}
