package upload

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/ufs"
	"millrace/ufs/s3fs"
	"millrace/ufs/ufsfault"
	"millrace/ufs/ufstest"
)

func TestOnStores(t *testing.T) {
	eachStore(t, func(t *testing.T, empty func(*testing.T) *rig) {
		t.Helper()
		for name, test := range map[string]func(*testing.T, *rig){
			"Files": testFiles, "Sources": testSources, "Removals": testRemovals, "Types": testTypes, "Attributes": testAttributes,
		} {
			t.Run(name, func(t *testing.T) { test(t, empty(t)) })
		}
	})
}

func testFiles(t *testing.T, r *rig) {
	t.Helper()
	over := ufs.Absent
	for _, data := range []string{"one", "", ufstest.Text(1, 2<<20+1), ufstest.Text(2, sender.SmallPart+1)} {
		request := file("d/f", over, data)
		info := r.stores(t, request)
		if r.Want(t, info, data); len(data) <= sender.SmallPart || r.attrs != nil {
			r.called(t, "Put")
		} else {
			r.called(t, "Begin PutPart PutPart Complete")
		}
		// The leader repeats an attempt whose answer was lost, and learns who has made the object.
		if found := r.finds(t, file("d/f", over, data), info.Tag); found.GetDraft() != request.GetId() || found.GetSize() != info.Size {
			t.Errorf("found %v, want the object of %s", found, request.GetId())
		}
		over = info.Tag
	}
	r.finds(t, file("gone", over, "x"), ufs.Absent)
	if r.attrs != nil {
		r.finds(t, file("d", ufs.Absent, "x"), ufs.DirVersion)
		r.finds(t, file("d/f/below", ufs.Absent, "x"), ufs.DirVersion)
	}
}

func testSources(t *testing.T, r *rig) {
	t.Helper()
	data := ufstest.Text(1, maxResent+1)
	source := r.Create(t, "source", data)
	if r.Want(t, r.stores(t, moved("copy", ufs.Absent, source)), data); r.attrs == nil {
		r.called(t, "Copy")
	}
	theirs := r.Create(t, "theirs", "theirs")
	r.finds(t, moved("theirs", ufs.Absent, source), theirs.Tag)

	start := moved("start", ufs.Absent, source)
	start.Version.Size = 10
	r.Want(t, r.stores(t, start), data[:10])

	r.Write(t, ufstest.NewDraft("source"), source.Tag, "replaced")
	request := moved("late", ufs.Absent, source)
	if reply := r.upload(t, request); !reply.GetSourceGone() {
		t.Fatalf("got %v, want that the source is gone", reply)
	}
	withExtents := file("late", ufs.Absent, data)
	withExtents.Source = request.GetSource()
	r.Want(t, r.stores(t, withExtents), data)
}

func testRemovals(t *testing.T, r *rig) {
	t.Helper()
	old := r.Create(t, "d/f", "one")
	theirs := r.Write(t, ufstest.NewDraft("d/f"), old.Tag, "two")
	r.finds(t, removal("d/f", old.Tag), theirs.Tag)
	r.finds(t, removal("d/f", ufs.Absent), theirs.Tag)
	r.called(t, "")
	r.finds(t, removal("d", ufs.DirVersion), ufs.DirVersion)
	r.Want(t, theirs, "two")
	for _, request := range []*api.UploadRequest{removal("d/f", theirs.Tag), removal("d/f", theirs.Tag), removal("d/f", ufs.Absent)} {
		if info := r.stores(t, request); info.Tag != ufs.Absent {
			t.Errorf("a removal has stored %+v", info)
		}
		r.WantNames(t, "d")
	}
	for range 2 {
		r.stores(t, removal("d", ufs.DirVersion))
		r.WantNames(t, "")
	}
}

// testTypes has each type take the place of each other one.
func testTypes(t *testing.T, r *rig) {
	t.Helper()
	over := ufs.Absent
	for _, kind := range "dfllfpdldf" {
		request := map[rune]*api.UploadRequest{
			'd': entry(syscall.S_IFDIR, "x", over), 'f': file("x", over, "file"), 'l': link("x", over, "to/"+over), 'p': entry(syscall.S_IFIFO, "x", over),
		}[kind]
		stored := r.stores(t, request)
		if kind == 'd' || kind == 'l' && r.links { // these bear no ID, so a repetition must succeed
			r.stores(t, request)
		}
		info, err := r.Stat(t.Context(), "x")
		if must.OK(t, err); info.Version() != stored.Tag || (kind == 'd') != (info.Type == ufs.Dir) || ufs.IsLinkVersion(stored.Tag) != (kind == 'l' && r.links) {
			t.Fatalf("%c over %q: the store has %+v, the reply %+v", kind, over, info, stored)
		}
		if kind == 'l' && !r.links {
			r.Want(t, stored, string(request.GetTarget()))
		}
		over = stored.Tag
	}
	r.finds(t, entry(syscall.S_IFDIR, "x", ufs.Absent), over)
	r.finds(t, link("x", ufs.Absent, "target"), over)
}

func testAttributes(t *testing.T, r *rig) {
	t.Helper()
	then := time.Unix(1e9, 0)
	with := func(request *api.UploadRequest, mode uint32, xattr string) *api.UploadRequest {
		request.Attr = wire.FromChange(attr.Change{Mode: &mode, MTime: &then, Xattrs: map[string][]byte{xattr: {1}, "security.x": {2}}})
		return request
	}
	want := func(path string, mode uint32, xattr string) {
		t.Helper()
		if r.attrs == nil {
			return
		}
		info, err := r.Stat(t.Context(), path)
		must.OK(t, err)
		xattrs, err := r.attrs.Xattrs(t.Context(), path)
		if must.OK(t, err); info.Attr.Mode != mode || !info.MTime.Equal(then) || !cmp.Equal(xattrs, map[string][]byte{xattr: {1}}) {
			t.Errorf("%s has the mode %o, the time %v and %v", path, info.Attr.Mode, info.MTime, xattrs)
		}
	}
	info := r.stores(t, with(file("f", ufs.Absent, "one"), 0o040, "user.a"))
	want("f", 0o440, "user.a")
	info = r.stores(t, with(moved("f", info.Tag, info), 0o600, "user.b"))
	r.called(t, "Copy")
	want("f", 0o600, "user.b")
	r.Want(t, info, "one")
	r.stores(t, with(file("f", info.Tag, "two"), 0o644, "user.c"))
	want("f", 0o644, "user.c")

	r.stores(t, with(entry(syscall.S_IFDIR, "d", ufs.Absent), 0o555, "user.a"))
	want("d", 0o755, "user.a")
	r.fault = func(c ufsfault.Call) (f ufsfault.Fault) { // as for a worker that is not root
		if c.Op == "SetAttr" && len(r.calls) == 2 {
			f.Err = errs.Permission
		}
		return f
	}
	r.stores(t, with(entry(syscall.S_IFDIR, "d", ufs.DirVersion), 0o750, "user.b"))
	want("d", 0o750, "user.b")
}

func TestLinksOfOthers(t *testing.T) {
	r, dir := onDirectory(t)
	victim := r.Create(t, "real/f", "victim")
	must.OK(t, errors.Join(os.Symlink("real", filepath.Join(dir, "d")), os.Symlink("real/f", filepath.Join(dir, "f"))))
	for _, over := range []string{ufs.Absent, victim.Tag, ufs.LinkVersion("other")} {
		r.finds(t, file("f", over, "x"), ufs.LinkVersion("real/f"))
		r.finds(t, removal("f", over), ufs.LinkVersion("real/f"))
		r.finds(t, file("d/f", over, "x"), ufs.DirVersion)
		r.stores(t, removal("d/f", over))
	}
	r.finds(t, moved("f", victim.Tag, victim), ufs.LinkVersion("real/f"))
	r.finds(t, entry(syscall.S_IFDIR, "d", ufs.DirVersion), ufs.LinkVersion("real"))
	r.finds(t, removal("d", ufs.DirVersion), ufs.LinkVersion("real"))
	r.Want(t, r.stores(t, file("f", ufs.LinkVersion("real/f"), "ours")), "ours")
	r.stores(t, removal("d", ufs.LinkVersion("real")))
	r.WantNames(t, "", "f", "real/")
	r.Want(t, victim, "victim")
}

func TestFailures(t *testing.T) {
	r, _ := onBucket(t, testenv.StartS3(t))
	r.failing("Put", ufsfault.Fault{Err: errs.Permission})
	r.fails(t, file("f", ufs.Absent, "x"), errs.Permission, false)
	r.failing("Put", ufsfault.Fault{Err: ufs.ErrOvertaken})
	r.fails(t, file("f", ufs.Absent, "x"), errs.Unavailable, true)

	r.stores(t, entry(syscall.S_IFDIR, "d", ufs.Absent))
	r.failing("Put", ufsfault.Fault{Err: errs.NoSpace})
	r.fails(t, file("d", ufs.DirVersion, "x"), errs.NoSpace, true) // the directory is gone

	r.fault = nil
	for _, r.readErr = range []error{errs.Corrupt, errs.Stale} {
		r.fails(t, file("f", ufs.Absent, strings.Repeat("x", int(2*block.PageSize))), errs.Unavailable, false)
	}
	r.fails(t, file("f", ufs.Absent, strings.Repeat("x", sender.SmallPart+1)), errs.Unavailable, false)
	if last := r.calls[len(r.calls)-1]; last != "Abort" {
		t.Errorf("the upload has ended with %s", last)
	}

	request := file("f", ufs.Absent, "x")
	request.Worker = "another"
	r.fails(t, request, errs.Unavailable, false)
	request.Worker, request.CopyUp, r.copyUp = "w", &api.CopyUp{}, func() error { return errs.NoSpace }
	r.fails(t, request, errs.Unavailable, false)
	r.WantNames(t, "")
	r.copyUp = func() error { return errs.Stale }
	stored := r.stores(t, request)
	r.copyUp = func() error { return errs.Unavailable } // as while the leader waits for this attempt
	r.finds(t, request, stored.Tag)

	request.Id = ""
	if _, err := r.service.Upload(t.Context(), request); !errors.Is(err, errs.Invalid) {
		t.Errorf("without an ID: %v", err)
	}
}

func TestPartsThatHaveArrivedAreKept(t *testing.T) {
	r, _ := onBucket(t, testenv.StartS3(t))
	refused := map[string]bool{}
	r.fault = func(c ufsfault.Call) (f ufsfault.Fault) {
		if !refused[c.Op] && (c.Op == "PutPart" || c.Op == "Complete") {
			refused[c.Op], f.Err = true, errs.Throttled
		}
		return f
	}
	data := strings.Repeat("x", sender.SmallPart) + "y"
	r.Want(t, r.stores(t, file("f", ufs.Absent, data)), data)
	r.called(t, "Begin PutPart PutPart PutPart Complete Complete")
}

func TestAttemptsEnd(t *testing.T) {
	r, _ := onDirectory(t)
	ctx, cancel := context.WithCancel(t.Context())
	r.fault = func(ufsfault.Call) ufsfault.Fault {
		cancel()
		return ufsfault.Fault{Hold: make(chan struct{})}
	}
	reply, err := r.service.Upload(ctx, file("f", ufs.Absent, "x"))
	if must.OK(t, err); errs.Kind(reply.GetKind()) != errs.Canceled || !reply.GetUnconfirmed() {
		t.Errorf("a call that has ended got %v", reply)
	}
	r.service.cfg.Sender = sender.New(100 * time.Millisecond)
	r.service.cfg.Open = func(context.Context, uint64) (Target, func(), error) {
		return Target{Store: ufsfault.New(r.Store, r.fault)}, func() {}, nil
	}
	r.fails(t, file("f", ufs.Absent, "x"), errs.Unavailable, true)
}

func TestMetadata(t *testing.T) {
	server := testenv.StartS3(t)
	r, bucket := onBucket(t, server)
	headers := func(info ufs.Info) map[string]string {
		t.Helper()
		described, _ := ufs.As[ufs.Describer](r.Store)
		m, err := described.Describe(t.Context(), ufs.Object{Path: info.Path, Tag: info.Tag, Length: info.Size})
		must.OK(t, err)
		own := make(map[string]string)
		for name, value := range m.Headers() {
			if name, ok := strings.CutPrefix(name, "x-amz-meta-"); ok {
				own[name] = value
			}
		}
		return own
	}
	want := func(info ufs.Info, want map[string]string) {
		t.Helper()
		if diff := cmp.Diff(want, headers(info)); diff != "" {
			t.Errorf("%s: %s", info.Path, diff)
		}
	}
	then, plain := time.Unix(1e9, 5e6), file("plain", ufs.Absent, "x")
	plain.Attr = &api.AttrChange{Mode: new(uint32(0o644))}
	want(r.stores(t, plain), map[string]string{})
	want(r.stores(t, link("link", ufs.Absent, "f")), map[string]string{"mode": "0120777"})

	request := file("f", ufs.Absent, "x")
	request.Extents.Headers = map[string][]byte{"x-amz-meta-own": []byte("1")}
	request.Attr = wire.FromChange(attr.Change{
		Mode: new(uint32(0o750)), UID: new(uint32(12)), GID: new(uint32(34)), MTime: &then,
		Xattrs: map[string][]byte{"user.a b": {0, 255}, "user.large": make([]byte, 1400), "user.z": {}},
	})
	info := r.stores(t, request)
	all := map[string]string{
		"own": "1", "mode": "0100750", "uid": "12", "gid": "34", "mtime": "1000000000.005000000",
		"xattr": "%7B%22user.a%20b%22%3A%22AP8%3D%22%2C%22user.z%22%3A%22%22%7D",
	}
	want(info, all)
	if _, id, err := r.Current(t.Context(), "f"); err != nil || id != request.GetId() {
		t.Errorf("the object bears the ID %q (%v)", id, err)
	}
	want(r.stores(t, moved("renamed", ufs.Absent, info)), all)
	again := moved("f", info.Tag, info)
	again.Attr = wire.FromChange(attr.Change{Mode: new(uint32(0o710)), MTime: &then})
	all["mode"] = "0100710"
	delete(all, "xattr")
	want(r.stores(t, again), all)

	t.Run("rclone", func(t *testing.T) {
		testmode.Long(t)
		to := filepath.Join(t.TempDir(), "f")
		cmd := exec.CommandContext(t.Context(), testenv.Program(t, "rclone"), "copyto", "--metadata", "--config", os.DevNull,
			"--s3-provider", "Other", "--s3-env-auth", "--s3-endpoint", server.Endpoint, ":s3:"+bucket.Name+"/f", to)
		cmd.Env = append(server.Env(), "AWS_EC2_METADATA_DISABLED=true")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		got, err := os.Stat(to)
		if must.OK(t, err); got.Mode() != 0o710 || !got.ModTime().Equal(then) {
			t.Errorf("rclone has made a file with the mode %v and the time %v", got.Mode(), got.ModTime())
		}
	})
}

// withACLs is a store whose objects may have ACLs.
type withACLs struct{ ufs.Store }

func (s withACLs) Unwrap() ufs.Store          { return s.Store }
func (withACLs) HasACLs(context.Context) bool { return true }

func TestSmallRenamedFileIsCopiedForItsACL(t *testing.T) {
	t.Parallel()
	server := testenv.StartS3(t)
	for want, wrap := range map[string]func(ufs.Store) ufs.Store{
		"Put":  func(s ufs.Store) ufs.Store { return s },
		"Copy": func(s ufs.Store) ufs.Store { return withACLs{s} },
	} {
		r := newRig(t, func(ctx context.Context, cfg ufs.Config) (ufs.Store, error) {
			s, err := s3fs.Open(ctx, cfg)
			return wrap(s), err
		}, server.Bucket(t, strings.ToLower(want)).URI(""), server.Options(t))
		request := file("new", ufs.Absent, "small")
		request.Source = moved("new", ufs.Absent, r.Create(t, "old", "small")).GetSource()
		r.Want(t, r.stores(t, request), "small")
		r.called(t, want)
	}
}
