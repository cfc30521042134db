package cluster

import (
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// saveByRename writes files and then their marker into a temporary directory of a mount, and renames that.
func saveByRename(t *testing.T, m *Process, dir string) map[string][]byte {
	t.Helper()
	files := make(map[string][]byte)
	must.OK(t, os.MkdirAll(in(m, "back/"+dir+".tmp/state"), 0o755))
	for _, f := range []struct {
		name string
		size int64
	}{{"state/0", inParts}, {"state/1", onePut}, {"meta", 100}, {"_SUCCESS", 64}} {
		files[dir+"/"+f.name], files[dir+".tmp/"+f.name] = content(dir+f.name, f.size), nil
		putFile(t, in(m, "back/"+dir+".tmp/"+f.name), files[dir+"/"+f.name])
	}
	must.OK(t, os.Rename(in(m, "back/"+dir+".tmp"), in(m, "back/"+dir)))
	return files
}

// While the bucket refuses connections, or takes requests and never answers, a checkpoint is saved on
// one host and loaded on another. Then its writer's host and the leader are lost.
func TestCheckpointsOutlastAnOutage(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"closed", "silent"}[:testmode.Size(1, 2)] {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			u := prepareNative(t, 3, 3, noticesSilence).overBucket(t, "3")
			writer, reader := u.mountOn(t, 0), u.mountOn(t, 1)
			must.OK(t, os.Mkdir(in(writer, "back/run"), 0o755))
			files := saveByRename(t, writer, "run/1")
			u.arrives(t, files)

			var away atomic.Bool
			var early sync.Map
			over := make(chan struct{})
			away.Store(true)
			u.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
				switch {
				case away.Load() && kind == "closed":
					return testenv.Fault{Disconnect: true}
				case away.Load():
					return testenv.Fault{Hold: over, Disconnect: true}
				case r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "run/2/_SUCCESS"):
					for _, name := range []string{"state/0", "state/1", "meta"} {
						if data, _ := u.object(r.Context(), "run/2/"+name); data == nil && r.Context().Err() == nil {
							early.Store(name, true)
						}
					}
				}
				return testenv.Fault{}
			})
			saved := saveByRename(t, writer, "run/2")
			must.OK(t, os.RemoveAll(in(writer, "back/run/1")))
			for key := range files {
				files[key] = nil
			}
			maps.Copy(files, saved)
			for key, data := range saved {
				if data != nil {
					wantFile(t, in(reader, "back/"+key), data)
				}
			}
			if listed, err := os.ReadDir(in(reader, "back/run")); err != nil || len(listed) != 1 || listed[0].Name() != "2" {
				t.Fatalf("the other host lists %v, %v", listed, err)
			}

			writer.Kill()
			u.Workers()[0].Kill()
			u.leader(t).Kill()
			u.cl = u.on(t, 1)
			away.Store(false)
			close(over)
			u.arrives(t, files)
			early.Range(func(name, _ any) bool { t.Errorf("the marker was sent before %s had arrived", name); return true })
		})
	}
}

// Nothing that was confirmed is lost when all processes are killed, also in the midst of uploads.
func TestPendingChangesOutlastAllProcesses(t *testing.T) {
	t.Parallel()
	u := prepareNative(t, 1, 1, nil).overBucket(t, "1")
	old := u.objects(t, onePut, "d/moved", "d/removed")
	files := map[string][]byte{"d/moved": nil, "d/removed": nil, "d/there": old[0], "d/new": content("new", inParts), "d/small": []byte("small")}
	u.rename(t, "d/moved", "d/there")
	must.OK(t, u.cl.Remove(bounded(t), "/back/d/removed", client.RemoveOptions{}))
	u.write(t, "d/new", client.WriteOptions{}, files["d/new"])

	var unanswered atomic.Int64
	u.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method != http.MethodPut || !strings.HasSuffix(r.URL.Path, "/small") {
			return testenv.Fault{}
		}
		unanswered.Add(1)
		return testenv.Fault{Modify: func(*http.Response) { <-r.Context().Done() }}
	})
	u.write(t, "d/small", client.WriteOptions{}, files["d/small"])
	eventually(t, "an object is stored whose upload has no answer", func() bool { return unanswered.Load() > 0 && u.get(t, "d/small") != nil })
	all := slices.Concat(u.Masters(), u.Workers())
	for _, p := range all {
		p.Kill()
	}
	u.proxy.Inject(nil)
	for _, p := range all {
		launch(t, p)
	}
	u.arrives(t, files) // which fails for a conflict with our own object
	u.run(t, "fsck")
}

// A file system renames a directory itself if the tree holds only a part of it.
func TestFileSystemsRenameDirectoriesBelowWriteBack(t *testing.T) {
	t.Parallel()
	u := prepareNative(t, 1, 1, nil).overDirectory(t)
	old := u.objects(t, 100, "a/untouched", "a/sub/removed", "a/sub/changed")
	must.OK(t, u.cl.Remove(bounded(t), "/back/a/sub/removed", client.RemoveOptions{}))
	must.OK(t, second(u.cl.SetAttr(bounded(t), "/back/a/sub/changed", "", client.AttrChange{Mode: new(uint32(0o600))})))
	u.write(t, "a/new", client.WriteOptions{}, []byte("new"))
	u.rename(t, "a", "b")
	if u.get(t, "b/untouched") == nil {
		t.Error("the directory was not renamed at once")
	}
	u.write(t, "b/sub/changed", client.WriteOptions{Keep: true}, []byte("+"))
	u.arrives(t, map[string][]byte{
		"a/untouched": nil, "a/new": nil, "a/sub/changed": nil, "b/sub/removed": nil,
		"b/untouched": old[0], "b/new": []byte("new"), "b/sub/changed": append(old[2], '+'),
	})
	u.run(t, "fsck")
}

func TestWriteBackGrants(t *testing.T) {
	t.Parallel()
	n := prepareNative(t, 1, 1, func(cfg *Config) { cfg.Secure = true })
	for _, p := range slices.Concat(n.Masters(), n.Workers()) {
		p.Setenv("MILLRACE_SECURITY_LOCAL_ROOTS=" + filepath.Dir(t.TempDir())) // for the bucket's keys
	}
	u := n.overBucket(t, "1")
	secret := u.objects(t, 100, "secret/object")[0]
	u.write(t, "ann/f", client.WriteOptions{}, []byte("ann"))
	u.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "/refused") {
			return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return testenv.Fault{}
	})
	u.write(t, "secret/refused", client.WriteOptions{}, []byte("secret"))
	u.run(t, "access", "grant", "ann", "write", "/back/ann")
	dir, err := u.User(t.Context(), "ann")
	must.OK(t, err)
	ann := u.on(t, 0, func(cfg *client.Config) { must.OK(t, cfg.Secure(dir, slog.New(slog.DiscardHandler))) })
	ctx, trees := bounded(t), ann.Trees()
	hidden, err := u.cl.Stat(ctx, "/back/secret/refused", client.StatOptions{})
	must.OK(t, err)
	at := func(p string) client.Name { return client.Name{Mount: hidden.MountID, Path: "/back/" + p} }

	for name, err := range map[string]error{
		"make":        second(trees.Make(ctx, at("secret/new"), client.NewInode{Type: syscall.S_IFREG})),
		"unlink":      second(trees.Unlink(ctx, at("secret/object"), false)),
		"rename from": second(trees.Rename(ctx, at("secret/object"), at("ann/taken"), client.RenameReplace)),
		"rename to":   second(trees.Rename(ctx, at("ann/f"), at("secret/object"), client.RenameReplace)),
		"link":        second(trees.Link(ctx, hidden.Inode().Number, at("ann/taken"))),
		"adopt":       second(trees.SetAttrAt(ctx, at("secret/object"), "", client.AttrChange{}, client.XattrsAny)),
		"discard":     second(ann.DiscardPending(ctx, "/back", client.DiscardOptions{All: true})),
		"flush":       ann.Flush(ctx, "/back/secret", client.FlushOptions{}),
	} {
		t.Run(name, func(t *testing.T) { wantError(t, err, client.ErrPermission) })
	}
	wantError(t, second(trees.Unlink(ctx, at("ann/../secret/object"), false)), client.ErrInvalid)

	for name, target := range map[string]string{"file": "../secret/object", "dir": "../secret"} {
		must.OK(t, second(trees.Make(ctx, at("ann/"+name), client.NewInode{Type: syscall.S_IFLNK, Target: target})))
	}
	wantError(t, second(ann.Open(ctx, "/back/ann/file")), client.ErrInvalid) // it is not followed
	wantError(t, second(ann.Open(ctx, "/back/ann/dir/object")), client.ErrNotFound)
	if writeWhole(ctx, ann, "/back/ann/file", []byte("ann")) == nil || writeWhole(ctx, ann, "/back/ann/dir/object", []byte("ann")) == nil ||
		ann.Remove(ctx, "/back/ann/dir/object", client.RemoveOptions{}) == nil {
		t.Error("she changed a file through a link")
	}

	wantError(t, u.cl.Flush(ctx, "/back", client.FlushOptions{}), client.ErrPermission)
	must.OK(t, ann.Flush(ctx, "/back", client.FlushOptions{}))
	for change, err := range ann.Pending(ctx, "/back") {
		t.Errorf("she sees %+v, %v", change, err)
	}
	u.shows(t, map[string][]byte{"secret/object": secret, "secret/refused": []byte("secret")})

	u.wantPinOutlastsReader(t, u.cl, ann, "/back/ann/refused", u.objects(t, 100<<10, "ann/refused")[0])
}

// Jobs, pins and removals of the under-store see the files that only the tree has.
func operationsOnWriteBack(t *testing.T, u *uploading) {
	files := map[string][]byte{"d/object": u.objects(t, onePut, "d/object", "d/removed")[0], "d/removed": nil, "d/pending": content("p", ownSegment)}
	u.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "/pending") {
			return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return testenv.Fault{}
	})
	u.write(t, "d/pending", client.WriteOptions{}, files["d/pending"])
	must.OK(t, u.cl.Remove(bounded(t), "/back/d/removed", client.RemoveOptions{}))
	u.run(t, "load", "/back/d")
	for _, key := range []string{"d/object", "d/pending"} {
		if e, _, err := u.cl.Locate(bounded(t), "/back/"+key); err != nil || e.CachedBytes != int64(len(files[key])) {
			t.Errorf("after a load, %s is %+v, %v", key, e, err)
		}
	}
	for _, args := range [][]string{{"ufs", "rm", "/back"}, {"ufs", "set", "/back", "write=read-only"}} {
		if out, err := u.Run(bounded(t), args...); err == nil || !strings.Contains(out+err.Error(), "d/pending") {
			t.Fatalf("%v with a refused file: %s, %v", args, out, err)
		}
	}
	if err := u.cl.RemoveUFS(bounded(t), "/back"); err == nil || !strings.Contains(err.Error(), "/back/d/pending") {
		t.Fatalf("the leader's own check: %v", err)
	}
	segments := u.segmentsWith(t, files["d/pending"])
	u.proxy.Inject(nil)
	must.OK(t, u.cl.RemoveUFS(bounded(t), "/back"))
	for key, data := range files {
		u.holds(t, key, data)
	}
	awaitDeleted(t, segments)
}
