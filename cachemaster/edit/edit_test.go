package edit

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/namespace"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/localfs"
	"millrace/ufs/s3fs"
)

// rig is an editor of a real under-store at /w, which has a read-only one at /w/n/ro.
type rig struct {
	*Editor

	t     *testing.T
	state *fsm.State
	proxy *testenv.CountingProxy // nil unless it is S3
}

func newRig(t *testing.T, uri string, options map[string]string) *rig {
	t.Helper()
	options[ufs.OptionWrite] = ufs.WriteThrough
	r := &rig{t: t, state: &fsm.State{Index: 2, Mounts: []fsm.Mount{
		{ID: 1, Changed: 1, Path: "/w", URI: uri, Options: options, Freshness: fsm.FreshNever},
		{ID: 2, Changed: 2, Path: "/w/n/ro", URI: "file://" + t.TempDir(), Freshness: fsm.FreshNever},
	}}}
	r.newLeader()
	return r
}

func localRig(t *testing.T) *rig {
	t.Helper()
	return newRig(t, "file://"+t.TempDir(), map[string]string{})
}

func bucketRig(t *testing.T) *rig {
	t.Helper()
	server := testenv.StartS3(t)
	proxy, options := testenv.Proxy(t, server.Endpoint), server.Options(t)
	options["endpoint"] = proxy.Endpoint
	r := newRig(t, server.Bucket(t, "data").URI(""), options)
	r.proxy = proxy
	return r
}

func onBoth(t *testing.T, test func(*rig)) {
	t.Helper()
	t.Run("local", func(t *testing.T) { test(localRig(t)) })
	t.Run("s3", func(t *testing.T) { test(bucketRig(t)) })
}

// savingLog stands in for Raft by saving each change to the bucket.
type savingLog struct{}

func (savingLog) Enter(ctx context.Context, _ fsm.Mount, x *attrindex.Index, lines ...*manifest.Line) error {
	for _, l := range lines {
		x.Set(l)
	}
	return x.Save(ctx)
}

// newLeader replaces the editor by one that remembers nothing.
func (r *rig) newLeader() {
	stores := namespace.NewStores(ufs.Registry{"file": localfs.Open, "s3": s3fs.Open}, nil, nil, slog.New(slog.DiscardHandler))
	ns := namespace.New(namespace.DefaultConfig(), time.Now, func() *fsm.State { return r.state }, stores)
	ns.UseAttrLog(savingLog{})
	r.t.Cleanup(func() { ns.Close(); stores.Close() })
	r.Editor = New(ns, stores, time.Now, func(_, _ []string) {})
}

func (r *rig) want(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("got %v, want %v", err, want)
	}
}

// put writes new versions of files, as a worker does.
func (r *rig) put(paths ...string) {
	r.t.Helper()
	ctx := r.t.Context()
	store, release, err := r.stores.Use(ctx, r.state.Mounts[0])
	r.want(err, nil)
	defer release()
	w, _ := ufs.As[ufs.Writer](store)
	for _, p := range paths {
		d := ufs.Draft{Path: strings.TrimPrefix(p, "/w/"), ID: rand.Text()}
		old, _, _ := w.Current(ctx, d.Path)
		_, err := w.Put(ctx, d, old.Tag, strings.NewReader(d.ID), int64(len(d.ID)))
		r.want(err, nil)
	}
	r.Committed(paths)
}

// try is one attempt of a client, which keeps in q what it is told.
func (r *rig) try(q *Request, announced func() error) error {
	if q.ID == "" {
		q.ID = rand.Text()
	}
	_, err := r.Do(r.t.Context(), *q, func(f Found) error { q.Found = &f; return announced() })
	return err
}

func confirm() error { return nil }

func (r *rig) do(q Request) error { return r.try(&q, confirm) }

func (r *rig) reserve(p, holder string) error {
	_, err := r.Open(r.t.Context(), p, holder, false)
	return err
}

// shows requires what readers are told: that paths are there, or after a "!" are not.
func (r *rig) shows(paths ...string) {
	r.t.Helper()
	for _, p := range paths {
		p, gone := strings.CutPrefix(p, "!")
		if f, err := r.stat(r.t.Context(), p, false); err != nil || exists(f.Info) == gone {
			r.t.Errorf("%s is %+v, %v", p, f.Info, err)
		}
	}
}

func TestRefusals(t *testing.T) {
	onBoth(t, func(r *rig) {
		r.put("/w/f", "/w/d/g")
		for want, all := range map[errs.Kind][]Request{
			errs.NotFound: {
				{Op: Remove, Path: "/w/x"},
				{Op: SetAttr, Path: "/w/x"},
				{Op: Mkdir, Path: "/w/x/y"},
				{Op: Rename, Path: "/w/x", To: "/w/y"},
				{Op: Rename, Path: "/w/f", To: "/w/x/y"},
			},
			errs.Exists: {
				{Op: Mkdir, Path: "/"},
				{Op: Mkdir, Path: "/w/d"},
				{Op: Mkdir, Path: "/w/f", Parents: true},
				{Op: Symlink, Path: "/w/f", To: "d"},
				{Op: Rename, Path: "/w/f", To: "/w/d/g", NoReplace: true},
			},
			errs.NotDir:     {{Op: Remove, Path: "/w/f", Dir: true}, {Op: Mkdir, Path: "/w/f/x/y", Parents: true}, {Op: Rename, Path: "/w/d", To: "/w/f"}},
			errs.IsDir:      {{Op: Remove, Path: "/w/d"}, {Op: Rename, Path: "/w/f", To: "/w/d"}},
			errs.NotEmpty:   {{Op: Remove, Path: "/w/d", Dir: true}},
			errs.Stale:      {{Op: Remove, Path: "/w/f", IfVersion: "old"}, {Op: SetAttr, Path: "/w/f", IfVersion: "old"}},
			errs.Busy:       {{Op: Remove, Path: "/w", Dir: true}, {Op: Rename, Path: "/w/n", To: "/w/x"}, {Op: Rename, Path: "/w/d", To: "/w/n"}},
			errs.Invalid:    {{Op: Rename, Path: "/w/d", To: "/w/d/x"}, {Op: Rename, Path: "/w/f", To: "/w/../f"}, {Op: Symlink, Path: "/w/x"}},
			errs.ReadOnly:   {{Op: Mkdir, Path: "/w/n/ro/x"}, {Op: Mkdir, Path: "/x"}},
			errs.CrossStore: {{Op: Rename, Path: "/w/f", To: "/w/n/ro/f"}},
		} {
			for _, q := range all {
				if err := r.do(q); errs.KindOf(err) != want {
					r.t.Errorf("%+v: %v, want %v", q, err, want)
				}
			}
		}
		r.want(r.reserve("/w/d", ""), errs.IsDir)
		r.want(r.reserve("/w/f/x", ""), errs.NotDir)
		r.want(r.do(Request{Op: Rename, Path: "/w/f", To: "/w/f"}), nil)
		r.newLeader()
		r.shows("/w/f", "/w/d/g")
	})
}

func TestRepetitionsSpareLaterFiles(t *testing.T) {
	onBoth(t, func(r *rig) {
		r.put("/w/a", "/w/b")
		r.shows("/w/a", "/w/b", "!/w/c", "!/w/d")
		all := []*Request{{Op: Remove, Path: "/w/a"}, {Op: Rename, Path: "/w/b", To: "/w/c", NoReplace: true}, {Op: Mkdir, Path: "/w/d"}}
		send := func() {
			for _, q := range all {
				r.want(r.try(q, confirm), nil)
			}
		}
		send()
		r.shows("!/w/a", "!/w/b", "/w/c", "/w/d")
		r.put("/w/a", "/w/b")
		send()
		r.newLeader()
		send()
		r.shows("/w/a", "/w/b", "/w/c")

		// What was announced but not begun takes no credit for the work of others.
		cut := func() error { return errs.Canceled }
		mkdir, rename := &Request{Op: Mkdir, Path: "/w/lock"}, &Request{Op: Rename, Path: "/w/a", To: "/w/e"}
		r.want(r.try(mkdir, cut), errs.Unavailable)
		r.want(r.try(rename, cut), errs.Unavailable)
		r.want(r.do(Request{Op: Mkdir, Path: "/w/lock"}), nil)
		r.want(r.try(mkdir, confirm), errs.Exists)
		r.newLeader()
		r.want(r.try(rename, confirm), nil)
		r.shows("!/w/a", "/w/e")
	})
}

func TestWriterComesBetween(t *testing.T) {
	onBoth(t, func(r *rig) {
		r.put("/w/a")
		writes := func(p string) func() error { return sync.OnceValue(func() error { r.put(p); return nil }) }
		r.want(r.try(&Request{Op: Rename, Path: "/w/a", To: "/w/b", NoReplace: true}, writes("/w/b")), errs.Exists)
		r.want(r.try(&Request{Op: Rename, Path: "/w/a", To: "/w/b"}, writes("/w/b")), nil)
		r.want(r.try(&Request{Op: Remove, Path: "/w/b"}, writes("/w/b")), nil)
		r.shows("!/w/a", "!/w/b")
	})
}

func TestObjectStore(t *testing.T) {
	r := bucketRig(t)
	r.put("/w/d/from", "/w/p/q/f")
	r.want(r.do(Request{Op: Rename, Path: "/w/d", To: "/w/e"}), errs.CrossStore)
	r.shows("/w/p", "/w/p/q")
	r.want(r.do(Request{Op: Remove, Path: "/w/p/q/f", Prune: true}), nil)
	r.shows("!/w/p", "!/w/p/q")

	// The next leader finishes a rename that has copied and not deleted.
	r.proxy.Inject(func(q *http.Request, _ string) (f testenv.Fault) {
		if q.Method == http.MethodDelete && strings.HasSuffix(q.URL.Path, "/from") {
			f.Status, f.Code = http.StatusForbidden, "AccessDenied"
		}
		return f
	})
	rename := &Request{Op: Rename, Path: "/w/d/from", To: "/w/to", NoReplace: true}
	r.want(r.try(rename, confirm), errs.Permission)
	r.proxy.Inject(nil)
	r.newLeader()
	r.shows("/w/d/from", "/w/to")
	r.want(r.try(rename, confirm), nil)
	r.shows("!/w/d/from", "/w/d", "/w/to")

	chmod := Request{Op: SetAttr, Path: "/w/to", Attr: attr.Change{Mode: new(uint32(0o600))}}
	r.want(r.do(chmod), nil)
	r.state.Mounts[0].Options[ufs.OptionAttributes] = ufs.AttributesStrict
	r.want(r.do(chmod), errs.Unsupported)
}

func TestRemovalIsPlannedFromTheCache(t *testing.T) {
	r := bucketRig(t)
	r.put("/w/probed", "/w/f", "/w/replaced", "/w/named")
	r.want(r.do(Request{Op: Remove, Cached: true, Path: "/w/probed"}), nil)
	r.shows("/w/f", "/w/replaced", "/w/named", "!/w/new")
	r.proxy.Reset()
	r.want(r.do(Request{Op: Remove, Cached: true, Path: "/w/f"}), nil)
	if c := r.proxy.Snapshot(); c.Requests() != 1 {
		t.Errorf("a removal took %+v", c)
	}

	// Whatever the cache says, the file that is there goes.
	leader := r.Editor
	r.newLeader()
	r.put("/w/replaced", "/w/named", "/w/new")
	named, err := r.stat(t.Context(), "/w/named", true)
	r.want(err, nil)
	r.Editor = leader
	for _, q := range []Request{{Path: "/w/replaced"}, {Path: "/w/new"}, {Path: "/w/named", IfVersion: named.Info.Tag}} {
		q.Op = Remove
		r.want(r.do(q), nil)
		r.shows("!" + q.Path)
	}
}

// outdatedRig has the file /w/f cached, which change has since removed or replaced.
func outdatedRig(t *testing.T, change func(*rig)) *rig {
	t.Helper()
	r := bucketRig(t)
	r.put("/w/probed", "/w/f")
	r.want(r.do(Request{Op: Remove, Path: "/w/probed"}), nil)
	r.shows("/w/f")
	leader := r.Editor
	r.newLeader()
	change(r)
	r.Editor = leader
	if f, _ := r.ns.Cached("/w/f"); f.Type != ufs.File {
		t.Fatal("the file is not cached")
	}
	return r
}

func TestOutdatedCacheHidesNoDirectory(t *testing.T) {
	r := outdatedRig(t, func(r *rig) {
		r.want(r.do(Request{Op: Remove, Path: "/w/f"}), nil)
		r.put("/w/f/part")
	})
	r.proxy.Inject(func(q *http.Request, _ string) (f testenv.Fault) {
		if q.Method == http.MethodDelete { // as the servers answer that tell of a missing key
			f.Status, f.Code = http.StatusNotFound, "NoSuchKey"
		}
		return f
	})
	r.want(r.do(Request{Op: Remove, Path: "/w/f", Cached: true}), errs.IsDir)
}

func TestRemovalAsksUnlessItMayRelyOnTheCache(t *testing.T) {
	r := outdatedRig(t, func(r *rig) { r.want(r.do(Request{Op: Remove, Path: "/w/f"}), nil) })
	r.want(r.do(Request{Op: Remove, Path: "/w/f"}), errs.NotFound)
}

func TestOutdatedCacheFakesNoRemoval(t *testing.T) {
	r := outdatedRig(t, func(r *rig) { r.put("/w/f") })
	// The caller hears of the cached version only.
	q, answers := &Request{Op: Remove, Path: "/w/f", ID: "cut", Cached: true}, []error{nil, errs.Canceled}
	_, err := r.Do(t.Context(), *q, func(f Found) (err error) {
		if err, answers = answers[0], answers[1:]; err == nil {
			q.Found = &f
		}
		return err
	})
	r.want(err, errs.Unavailable)
	r.want(r.try(q, confirm), errs.Unknown)
	r.shows("/w/f")
}

func TestRemoveFiles(t *testing.T) {
	_, err := localRig(t).RemoveFiles(t.Context(), "/w", nil)
	r := bucketRig(t)
	r.want(err, errs.Unsupported)
	r.put("/w/d/a", "/w/d/b", "/w/other")
	var files []Listed
	for _, name := range []string{"a", "b"} {
		f, err := r.stat(t.Context(), "/w/d/"+name, false)
		r.want(err, nil)
		files = append(files, Listed{name, f.Info.Tag})
	}
	for name, want := range map[string]errs.Kind{"": errs.Invalid, "..": errs.Invalid, "d/a": errs.Invalid, "n": errs.Busy} {
		_, err = r.RemoveFiles(t.Context(), "/w", []Listed{{Name: name}})
		r.want(err, want)
	}
	_, err = r.RemoveFiles(t.Context(), "/w/n/ro", files)
	r.want(err, errs.ReadOnly)
	if removed, err := r.RemoveFiles(t.Context(), "/w/d", files); err != nil || !removed[0] || !removed[1] {
		t.Fatalf("got %v, %v", removed, err)
	}
	r.shows("!/w/d/a", "!/w/d/b", "/w/d", "/w/other")
}

func TestEmptyDirectoryOfObjectStoreIsRenamed(t *testing.T) {
	r := bucketRig(t)
	r.want(r.do(Request{Op: Mkdir, Path: "/w/from"}), nil)
	rename := &Request{Op: Rename, Path: "/w/from", To: "/w/to", NoReplace: true}
	r.want(r.reserve("/w/from/f", "ann"), nil)
	r.want(r.do(*rename), errs.CrossStore)
	r.Unreserve("/w/from/f", "ann")

	// The next leader finishes a rename that has made the new name only.
	r.proxy.Inject(func(q *http.Request, _ string) (f testenv.Fault) {
		if q.Method == http.MethodDelete && strings.HasSuffix(q.URL.Path, "/from/") {
			f.Status, f.Code = http.StatusForbidden, "AccessDenied"
		}
		return f
	})
	r.want(r.try(rename, confirm), errs.Permission)
	r.proxy.Inject(nil)
	r.newLeader()
	r.shows("/w/from", "/w/to")
	r.want(r.try(rename, confirm), nil)
	r.shows("!/w/from", "/w/to")
}

func TestReservations(t *testing.T) {
	r := localRig(t)
	r.put("/w/f")
	r.want(r.do(Request{Op: Mkdir, Path: "/w/d"}), nil)
	r.want(r.reserve("/w/d/x", "ann"), nil)
	r.want(r.reserve("/w/d/x", "ann"), nil)
	r.Unreserve("/w/d/x", "bob")
	r.want(r.reserve("/w/d/x", "bob"), errs.Exists)
	r.want(r.do(Request{Op: Mkdir, Path: "/w/d/x"}), errs.Exists)
	r.want(r.do(Request{Op: Rename, Path: "/w/f", To: "/w/d/x", NoReplace: true}), errs.Exists)
	r.want(r.do(Request{Op: Remove, Path: "/w/d", Dir: true}), errs.NotEmpty)
	r.want(r.do(Request{Op: Rename, Path: "/w/d", To: "/w/e"}), nil)
	r.want(r.reserve("/w/d/x", "bob"), nil)
	r.want(r.reserve("/w/e/x", "ann"), nil)
	r.put("/w/e/x")
	r.want(r.reserve("/w/e/x", "ann"), errs.Exists)
	r.want(r.do(Request{Op: Remove, Path: "/w/e/x"}), nil)
	r.want(r.reserve("/w/e/x", "bob"), nil)
	r.reserved.now = func() time.Time { return time.Now().Add(reservedFor) }
	r.want(r.reserve("/w/e/x", "ann"), nil)
}

func TestOneUsersReservationsLeaveSomeForOthers(t *testing.T) {
	r := localRig(t)
	r.reserved.slots = fairshare.New(1)
	reserve := func(user, p string) error {
		_, err := r.Open(fairshare.WithUser(t.Context(), user), p, "holder", false)
		return err
	}
	r.want(reserve("ann", "/w/a"), nil)
	r.want(reserve("ann", "/w/b"), errs.Busy)
	r.want(reserve("bob", "/w/b"), nil)
	r.want(reserve("ann", "/w/a"), nil) // a renewal
	r.put("/w/a")
	r.want(reserve("ann", "/w/c"), nil)
	r.reserved.now = func() time.Time { return time.Now().Add(reservedFor) }
	r.want(reserve("ann", "/w/d"), nil)
}

func TestOneGetsAName(t *testing.T) {
	r := localRig(t)
	for range 20 {
		p := "/w/" + rand.Text()
		r.put(p + ".tmp")
		var wg sync.WaitGroup
		var winners atomic.Int32
		count := func(err error) {
			if !errors.Is(err, errs.Exists) {
				winners.Add(1)
			}
		}
		wg.Go(func() { count(r.reserve(p, "ann")) })
		wg.Go(func() { count(r.reserve(p, "bob")) })
		wg.Go(func() { count(r.do(Request{Op: Mkdir, Path: p})) })
		wg.Go(func() { count(r.do(Request{Op: Rename, Path: p + ".tmp", To: p, NoReplace: true})) })
		if wg.Wait(); winners.Load() != 1 {
			t.Fatalf("%d were not told that the name is taken", winners.Load())
		}
	}
}

func TestSilentCallerLosesItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := localRig(t)
		r.want(r.do(Request{Op: Mkdir, Path: "/w/d"}), nil)
		err := r.try(&Request{Op: Rename, Path: "/w/d", To: "/w/e"}, func() error {
			ctx, cancel := context.WithTimeout(t.Context(), callerTimeout/2)
			defer cancel()
			_, err := r.Open(ctx, "/w/d/f", "ann", false)
			r.want(err, context.DeadlineExceeded)
			return r.do(Request{Op: Mkdir, Path: "/w/d/sub"})
		})
		r.want(err, errs.Unavailable)
		r.shows("/w/d/sub", "!/w/e")
	})
}
