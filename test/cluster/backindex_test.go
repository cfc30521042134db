package cluster

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
)

const indexObject = ".millrace-manifest.index.jsonl.gz"

// bindAgain binds the bucket at another path, which knows as little of it as another cluster would.
func (u *uploading) bindAgain(t *testing.T, at string, more map[string]string) {
	t.Helper()
	options := u.bucket.S3.Options(t)
	maps.Copy(options, more)
	must.OK(t, second(u.cl.AddUFS(bounded(t), at, u.bucket.URI(""), options)))
}

func (u *uploading) putWithMetadata(t *testing.T, key, data string, metadata map[string]string) {
	t.Helper()
	must.OK(t, second(u.bucket.S3.Client().PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: &u.bucket.Name, Key: &key, Body: strings.NewReader(data), Metadata: metadata,
	})))
}

func wantLook(t *testing.T, p, want string) {
	t.Helper()
	info, err := os.Lstat(p)
	must.OK(t, err)
	got := fmt.Sprint(info.Mode(), " ", info.ModTime().Unix())
	if target, err := os.Readlink(p); err == nil {
		got = "-> " + target
	}
	if !strings.HasPrefix(got, want) {
		t.Errorf("%s is %q, want %q", p, got, want)
	}
}

func otherBindingsSeeLinksModesAndTimes(t *testing.T, u *uploading) {
	m, data, then := u.mountOn(t, 0), []byte("weights"), time.Unix(1e9, 0)
	modes := []string{"read-only", "through", "back"}
	for _, mode := range modes {
		at := func(p string) string { return in(m, "back/"+mode+"/"+p) }
		must.OK(t, errors.Join(os.MkdirAll(at("blobs"), 0o750), os.Mkdir(at("main"), 0o755), os.WriteFile(at("blobs/f"), data, 0o600),
			os.WriteFile(at("replaced"), data, 0o755), os.WriteFile(at("private"), data, 0o600), os.Chmod(at("blobs/f"), os.ModeSetuid|0o700), os.Chtimes(at("blobs/f"), then, then),
			os.Symlink("../blobs/f", at("main/config")), os.Symlink("main", at("current")), os.Symlink("loop", at("loop")), os.Symlink("old", at("latest"))))
		u.run(t, "flush")
		must.OK(t, os.Chtimes(at("blobs"), then, then))
		u.run(t, "flush")
		u.put(t, mode+"/replaced", []byte("theirs"))
		u.put(t, mode+"/private", []byte("theirs"))
		u.putWithMetadata(t, mode+"/latest", "blobs/f", map[string]string{"mode": "0120777"}) // by a cluster that was lost just then
	}
	for _, mode := range modes {
		u.bindAgain(t, "/as-"+mode, map[string]string{"write": mode})
	}
	m = u.mountOn(t, 0)
	for _, mode := range modes {
		root := "as-" + mode + "/" + mode + "/"
		at := func(p string) string { return in(m, root+p) }
		for p, want := range map[string]string{
			"blobs": "drwxr-x--- 1000000000", "blobs/f": "-rwx------ 1000000000", "main/config": "-> ../blobs/f", "current": "-> main", "loop": "-> loop",
			"latest": "-> blobs/f", "private": "-rw-------",
		} {
			wantLook(t, at(p), want)
		}
		wantFile(t, at("current/config"), data)
		wantPath(t, u.cl, "/"+root+"current/config", data)
		if e, err := u.cl.Stat(bounded(t), "/"+root+"replaced", client.StatOptions{}); err != nil || e.Attr != nil {
			t.Errorf("%s: another object has the attributes of the old one: %+v, %v", mode, e, err)
		}
		listed, err := os.ReadDir(in(m, "as-"+mode))
		ofServer := func(e os.DirEntry) bool { return strings.Contains(e.Name(), ".sgwtmp.") } // versitygw lists its temporary files
		if listed = slices.DeleteFunc(listed, ofServer); len(listed) != len(modes) {
			t.Errorf("%s: the root has %v, %v", mode, listed, err)
		}
		if mode != "read-only" {
			must.OK(t, errors.Join(os.Rename(at("main/config"), at("main/moved")), os.Remove(at("current")), os.Chmod(at("blobs/f"), 0o700)))
			wantFile(t, at("main/moved"), data)
		}
	}
	u.run(t, "flush")
	u.run(t, "sync", "/as-read-only")
	for _, mode := range modes[1:] {
		wantPath(t, u.cl, "/as-read-only/"+mode+"/main/moved", data)
		if u.get(t, mode+"/current") != nil {
			t.Errorf("%s: the link stays", mode)
		}
	}
}

// What is written at team/ looks the same from above and from below, also for bindings that were there before.
func otherPrefixesSeeTheSame(t *testing.T, u *uploading) {
	bind := func(at, prefix, write string) {
		u.addUFS(t, at, u.bucket.URI(prefix), u.bucket.S3.Options(t), "write="+write)
	}
	data, then := []byte("weights"), time.Unix(1e9, 0)
	u.objects(t, 10, "team/run/old")
	bind("/early-above", "", "read-only")
	bind("/early-below", "team/run", "read-only")
	bind("/team", "team", "back")
	m := u.mountOn(t, 0)
	for _, p := range []string{"early-above/team/run/old", "early-below/old"} {
		wantLook(t, in(m, p), "-r")
	}
	at := func(p string) string { return in(m, "team/"+p) }
	must.OK(t, errors.Join(os.Mkdir(at("run/blobs"), 0o750), os.WriteFile(at("run/blobs/f"), data, 0o700), os.Chtimes(at("run/blobs/f"), then, then),
		os.WriteFile(at(".env"), data, 0o600), os.Symlink("blobs/f", at("run/config")), os.Symlink("blobs", at("run/current"))))
	u.run(t, "flush")
	u.run(t, "sync", "/early-above")
	u.run(t, "sync", "/early-below")
	for _, way := range []string{"stat", "list", "walk"} {
		bind("/above-"+way, "", "through")
		bind("/below-"+way, "team/run", "through")
	}
	for _, root := range []string{"/above-walk", "/below-walk"} {
		var links []string
		for e, err := range u.cl.List(bounded(t), root, client.ListOptions{Recursive: true, LeftOut: func(o client.LeftOut) { links = append(links, path.Base(o.Path)) }}) {
			must.OK(t, err)
			if name := path.Base(e.Path); e.IsLink() {
				links = append(links, name)
			} else if (e.Attr == nil) != (name == "old") {
				t.Errorf("%s is listed with %+v", e.Path, e.Attr)
			}
		}
		if !slices.Equal(links, []string{"config", "current"}) {
			t.Errorf("%s has the links %q", root, links)
		}
	}
	for _, root := range []string{"above-stat/team/run", "below-stat"} {
		wantPath(t, u.cl, "/"+root+"/current/f", data)
	}
	for _, root := range []string{"above-list/team/run", "below-list", "early-above/team/run", "early-below"} {
		if listed, err := os.ReadDir(in(m, root)); len(listed) != 4 {
			t.Errorf("%s has %v, %v", root, listed, err)
		}
		for p, want := range map[string]string{"blobs": "drwxr-x---", "blobs/f": "-rwx------ 1000000000", "config": "-> blobs/f", "current": "-> blobs"} {
			wantLook(t, in(m, root+"/"+p), want)
		}
	}

	// A file that is made again below is plain there.
	must.OK(t, errors.Join(os.Remove(in(m, "below-list/blobs/f")), os.WriteFile(in(m, "below-list/blobs/f"), data, 0o644)))
	wantLook(t, in(m, "below-list/blobs/f"), "-rw-r--r--")
	u.run(t, "ufs", "rm", "/below-list") // which saves its index
	u.run(t, "sync", "/above-list")
	wantLook(t, in(m, "above-list/team/run/blobs/f"), "-rw-r--r--")

	// A directory goes with the indexes in it.
	u.run(t, "ufs", "rm", "/team")
	u.run(t, "rm", "-r", "/above-list/team")
	for _, key := range []string{"team/", "team/run/"} {
		if u.get(t, key+indexObject) != nil {
			t.Errorf("the index in %s stays", key)
		}
	}
}

func flushOfAMistypedPathFails(t *testing.T, u *uploading) {
	u.write(t, "runs/7/model", client.WriteOptions{}, []byte("weights"))
	for _, p := range []string{"/back/run/7", "/back/runs/8", "/bak/runs"} {
		wantError(t, u.cl.Flush(bounded(t), p, client.FlushOptions{}), client.ErrNotFound)
	}
	u.run(t, "flush", "/back/runs/7")
	u.run(t, "rm", "-r", "/back/runs/7")
	for _, p := range []string{"/back/runs/7", "/back/runs/7", "/back/runs/7/model"} {
		u.run(t, "flush", p)
	}
	u.shows(t, map[string][]byte{"runs/7/model": nil})
	u.write(t, "runs/7/next", client.WriteOptions{}, []byte("weights"))
	wantError(t, u.cl.Flush(bounded(t), "/back/runs/7/nxet", client.FlushOptions{}), client.ErrNotFound)
	u.run(t, "flush", "/back/runs/7/model")
}

func (u *uploading) symlink(t *testing.T, key, target string) {
	t.Helper()
	must.OK(t, second(u.cl.Symlink(bounded(t), "/back/"+key, target, client.AttrChange{})))
}

// denyIndex has the bucket refuse these methods for every index.
func (u *uploading) denyIndex(methods ...string) {
	u.proxy.Inject(func(r *http.Request, _ string) (f testenv.Fault) {
		if slices.Contains(methods, r.Method) && strings.HasSuffix(r.URL.Path, indexObject) {
			f.Status, f.Code = http.StatusForbidden, "AccessDenied"
		}
		return f
	})
}

func flushFailsIfTheIndexIsRefused(t *testing.T, u *uploading) {
	u.denyIndex(http.MethodPut)
	defer u.proxy.Inject(nil)
	u.write(t, "plain/f", client.WriteOptions{}, []byte("weights"))
	u.write(t, "run/f", client.WriteOptions{}, []byte("weights"))
	u.symlink(t, "run/latest", "f")
	for _, p := range []string{"/", "/back/run", "/back/run/latest"} {
		u.refuses(t, indexObject, "flush", p)
	}
	u.run(t, "flush", "/back/plain")
	u.proxy.Inject(nil)
	if u.run(t, "flush", "/back/run"); u.get(t, indexObject) == nil {
		t.Error("the flush ended without the index")
	}
}

func unreadableIndexHidesNoLink(t *testing.T, u *uploading) {
	data, options := []byte("weights"), u.bucket.S3.Options(t)
	options["endpoint"] = u.proxy.Endpoint
	u.write(t, "team/v1/f", client.WriteOptions{}, data)
	u.symlink(t, "team/latest", "v1/f")
	u.symlink(t, "team/current", "v1")
	u.run(t, "flush")

	// Credentials that may list the bucket, and read only team/.
	defer u.proxy.Inject(nil)
	for i, denied := range [][]string{{http.MethodGet}, {http.MethodGet, http.MethodHead}} {
		u.denyIndex(denied...)
		for prefix, team := range map[string]string{"": "team", "team": ""} {
			at := fmt.Sprint("/scoped", i, prefix)
			u.addUFS(t, at, u.bucket.URI(prefix), options)
			u.addUFS(t, at+"-listed", u.bucket.URI(prefix), options)
			for _, p := range []string{"current/f", "latest", "v1/f"} {
				wantPath(t, u.cl, path.Join(at, team, p), data)
			}
			var links []string
			for e, err := range u.cl.List(bounded(t), path.Join(at+"-listed", team), client.ListOptions{}) {
				if must.OK(t, err); e.IsLink() {
					links = append(links, path.Base(e.Path))
				}
			}
			if !slices.Equal(links, []string{"current", "latest"}) {
				t.Errorf("%s lists the links %q", at, links)
			}
		}
	}
	// Credentials that may not list outside of it either.
	u.proxy.Inject(func(r *http.Request, _ string) (f testenv.Fault) {
		if !strings.Contains(r.URL.Path+"/"+r.URL.Query().Get("prefix"), "/team/") {
			f.Status, f.Code = http.StatusForbidden, "AccessDenied"
		}
		return f
	})
	u.addUFS(t, "/confined", u.bucket.URI("team"), options)
	wantPath(t, u.cl, "/confined/v1/f", data)
	u.refuses(t, "team/latest: it is a symbolic link that no readable attribute index has", "cat", "/confined/latest")
	u.addUFS(t, "/versions", "native:", nil, "copies=1")
	u.refuses(t, "symbolic link that no readable attribute index has", "snapshot", "create", "/confined", "/versions/1")
	eventually(t, "the failed snapshot lets go of its objects", func() bool { return u.cl.RemoveUFS(t.Context(), "/confined") == nil })
	u.addUFS(t, "/plain", u.bucket.URI("team"), options, "index=off")
	wantPath(t, u.cl, "/plain/latest", []byte("v1/f"))
	u.proxy.Inject(nil)

	index := u.get(t, indexObject)
	u.put(t, indexObject, index[:30])
	u.addUFS(t, "/damaged", u.bucket.URI(""), options)
	u.addUFS(t, "/damaged-above", u.bucket.URI("team"), options)
	dirs := []string{"/damaged/team", "/damaged-above"}
	for _, dir := range dirs {
		u.refuses(t, indexObject, "cat", dir+"/current/f")
		u.refuses(t, indexObject, "cat", dir+"/latest")
		u.refuses(t, indexObject, "ls", dir)
	}
	u.put(t, indexObject, index)
	for _, dir := range dirs {
		eventually(t, "the repaired index is read", func() bool {
			got, _ := readPath(t.Context(), u.cl, dir+"/latest")
			return slices.Equal(got, data)
		})
	}
}

func leavingKeepsEveryFile(t *testing.T, u *uploading) {
	m := u.mountOn(t, 0)
	putFile(t, in(m, "back/f"), []byte("weights"))
	must.OK(t, unix.Mkfifo(in(m, "back/pipe"), 0o644))
	u.refuses(t, "/back/pipe", "ufs", "set", "/back", "write=read-only")
	must.OK(t, errors.Join(os.Remove(in(m, "back/pipe")), os.Link(in(m, "back/f"), in(m, "back/twin"))))
	u.refuses(t, "hard link", "ufs", "set", "/back", "write=through")
	must.OK(t, os.Remove(in(m, "back/twin")))
	u.run(t, "ufs", "set", "/back", "write=through")
	if os.Link(in(m, "back/f"), in(m, "back/twin")) == nil || unix.Mkfifo(in(m, "back/pipe"), 0o644) == nil {
		t.Error("a hard link or a pipe was made under write=through")
	}
}

// `up` gives up its last flush only if that has a cause, so one that waits for the index must have it.
func flushSaysWhyTheIndexIsNotSaved(t *testing.T, u *uploading) {
	u.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		return testenv.Fault{Disconnect: r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, indexObject)}
	})
	must.OK(t, os.Symlink("elsewhere", in(u.mountOn(t, 0), "back/link")))
	must.OK(t, u.cl.Flush(bounded(t), "/back", client.FlushOptions{Progress: func(left client.FlushProgress) {
		if left.Cause != "" {
			u.proxy.Inject(nil)
		}
	}}))
	if u.get(t, indexObject) == nil {
		t.Error("the flush ended without the index")
	}
}

func jobsUseTheIndex(t *testing.T, u *uploading) {
	m, data, then := u.mountOn(t, 0), []byte("weights"), time.Unix(1e9, 0)
	blob := in(m, "back/blobs/f")
	must.OK(t, errors.Join(os.Mkdir(in(m, "back/blobs"), 0o750), os.WriteFile(blob, data, 0o600), unix.Setxattr(blob, "user.a", data, 0),
		os.Chtimes(blob, then, then), os.Symlink("blobs/f", in(m, "back/config")), os.Symlink("blobs", in(m, "back/current"))))
	u.run(t, "flush")
	u.addUFS(t, "/made", "native:", nil, "copies=1")
	for _, mode := range []string{"read-only", "back"} {
		u.bindAgain(t, "/as-"+mode, map[string]string{"write": mode})
		u.run(t, "load", "/as-"+mode)
		u.run(t, "copy", "/as-"+mode, "/made/copy-"+mode)
		u.run(t, "snapshot", "create", "--copy", "/as-"+mode, "/made/snapshot-"+mode)
	}
	fresh := u.mountOn(t, 0)
	for _, name := range []string{"copy-read-only", "copy-back", "snapshot-read-only", "snapshot-back"} {
		root := in(fresh, "made/"+name) + "/"
		for p, want := range map[string]string{"blobs": "drwxr-x---", "blobs/f": "-rw------- 1000000000", "config": "-> blobs/f", "current": "-> blobs"} {
			wantLook(t, root+p, want)
		}
		wantPath(t, u.cl, "/made/"+name+"/current/f", data)
		if listed, err := os.ReadDir(root); len(listed) != 3 {
			t.Errorf("%s has %v, %v", name, listed, err)
		}
		if got := describeXattrs(t, root+"blobs/f"); !slices.Equal(got, describeXattrs(t, blob)) {
			t.Errorf("%s: the extended attributes are %v", name, got)
		}
	}
}

func TestImportedLinksLeaveNoGrant(t *testing.T) {
	t.Parallel()
	n := prepareNative(t, 1, 1, func(cfg *Config) { cfg.Secure = true })
	for _, p := range slices.Concat(n.Masters(), n.Workers()) {
		p.Setenv("MILLRACE_SECURITY_LOCAL_ROOTS=" + filepath.Dir(t.TempDir())) // for the bucket's keys
	}
	u := n.overBucket(t, "1")
	files := u.objects(t, 100, "secret/f", "ann/f")
	for name, target := range map[string]string{"own": "../ann/f", "file": "../secret/f", "dir": "../secret", "twice": "file"} {
		u.putWithMetadata(t, "ann/"+name, target, map[string]string{"mode": "41471"}) // as s3fs stores a link
	}
	u.putWithMetadata(t, "home", "secret", map[string]string{"mode": "0120777"})
	u.run(t, "access", "grant", "ann", "write", "/back/ann")
	u.run(t, "access", "grant", "ann", "write", "/back/home")
	dir, err := u.User(t.Context(), "ann")
	must.OK(t, err)
	ctx, ann := bounded(t), u.on(t, 0, func(cfg *client.Config) { must.OK(t, cfg.Secure(dir, slog.New(slog.DiscardHandler))) })
	wantError(t, second(ann.ImportAttributes(ctx, "/back/ann")), client.ErrPermission)
	if done, err := u.cl.ImportAttributes(ctx, "/back"); done != (client.Imported{Objects: 7, Imported: 5}) || u.get(t, indexObject) == nil {
		t.Fatalf("imported %+v, %v", done, err)
	}
	wantPath(t, ann, "/back/ann/own", files[1])
	must.OK(t, second(ann.SetAttr(ctx, "/back/home", "", client.AttrChange{MTime: new(time.Now())})))
	wantError(t, second(ann.Open(ctx, "/back/home/f")), client.ErrNotFound)
	for _, suffix := range []string{"", "2"} { // a rename takes them into the tree
		wantError(t, second(ann.Open(ctx, "/back/ann/file"+suffix)), client.ErrInvalid)
		wantError(t, second(ann.Open(ctx, "/back/ann/twice"+suffix)), client.ErrInvalid)
		wantError(t, second(ann.Open(ctx, "/back/ann/dir"+suffix+"/f")), client.ErrNotFound)
		for _, p := range []string{"file" + suffix, "dir" + suffix + "/f"} {
			if writeWhole(ctx, ann, "/back/ann/"+p, []byte("ann")) == nil {
				t.Errorf("she has written through %s", p)
			}
		}
		for _, name := range []string{"file", "dir", "twice"} {
			u.rename(t, "ann/"+name+suffix, "ann/"+name+suffix+"2")
		}
	}
	u.arrives(t, map[string][]byte{"secret/f": files[0]})
}

func writersMeetWhatOthersHaveStored(t *testing.T, u *uploading) {
	theirs := map[string]string{"mtime": "1500000000", "uid": "c0ffee", "xattr": "%7B%22user.label%22%3A%22Y2F0%22%7D"}
	u.putWithMetadata(t, "labeled", "rows", theirs)
	u.objects(t, 10, "replaced", "removed")
	m := u.mountOn(t, 0)
	putFile(t, in(m, "back/own"), []byte("first"))
	u.write(t, "by path", client.WriteOptions{}, []byte("first"))
	must.OK(t, errors.Join(second(os.ReadFile(in(m, "back/replaced"))), second(os.ReadFile(in(m, "back/removed"))),
		os.Chmod(in(m, "back/labeled"), 0o640), os.Chown(in(m, "back/labeled"), os.Getuid(), -1)))
	u.run(t, "flush")
	u.bucket.Delete(t, "removed")
	for _, key := range []string{"replaced", "own", "by path"} {
		u.put(t, key, []byte("theirs"))
	}
	for _, key := range []string{"replaced", "removed", "own"} {
		f := openFile(t, in(m, "back/"+key), os.O_WRONLY|os.O_CREATE|os.O_APPEND)
		must.OK(t, errors.Join(second(f.WriteString("+")), f.Close()))
	}
	u.write(t, "by path", client.WriteOptions{}, []byte("last"))
	u.arrives(t, map[string][]byte{"replaced": []byte("theirs+"), "own": []byte("theirs+"), "removed": []byte("+"), "by path": []byte("last")})
	head, err := u.bucket.S3.Client().HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: &u.bucket.Name, Key: new("labeled")})
	must.OK(t, err)
	theirs["mode"] = "0100640"
	for name, want := range theirs {
		if head.Metadata[name] != want {
			t.Errorf("the metadata are %v, want %s=%s", head.Metadata, name, want)
		}
	}
}
