package localgw

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"millrace/api"
	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testenv"
)

// modeRows are tried in this order on the tree of plant: who, whether it is allowed, and what.
const modeRows = `ann may read /own
bob not read /own
bob may read /team
eve not read /team
eve may read /but-team
bob not read /but-team
ann may read /home/f
bob not read /home/f
bob not read /home/d/f
bob may read /drop/f
bob may read /pub/to-open
bob not read /pub/to-own
ann may read /pub/to-d/f
bob not read /pub/to-d/f
ann may list /home
bob not list /home
bob not list /home/d
bob not list /drop
bob may list /work
eve not list /work
bob not put /open
bob not put /pub/new
bob not put /pub/to-own
bob not put /pub/to-d/new
bob not put /home/d/f
bob may put /all
bob may put /work/f
bob may put /new
bob may put /new
eve not put /new
bob not mkdir /pub/a/b
bob may mkdir /a/b
bob may put /a/b/f
bob may put /a/f
eve not put /a/g
bob not remove /all
bob not remove /pub/f
bob may remove /work/g
bob not rename /own /a/mine
bob not rename /new /open
bob not rename /new /pub/new
bob may rename /new /work/new
eve may read /eves
bob not read /eves
eve not put /eves
eve not read /but-eve
bob may read /but-eve
bob not list /shared
eve may list /shared
eve may mkdir /shared/d
eve may put /shared/d/f
eve not chmod /shared
bob not chmod /all
ann may chmod /all`

var byMode = regexp.MustCompile(`uid:\d+ may not|its mode does not|Permission denied|not permitted`)

// verdict wants success, or a refusal because of a mode.
func verdict(t *testing.T, what string, allowed bool, err error) {
	t.Helper()
	if allowed && err != nil || !allowed && !byMode.MatchString(fmt.Sprint(err)) {
		t.Errorf("%s: %v", what, err)
	}
}

func (s *modeSite) tryRows(t *testing.T, name string, open func(*testing.T, int) wayIn) {
	t.Helper()
	ways := map[string]wayIn{"ann": open(t, ann), "bob": open(t, bob), "eve": open(t, eve)}
	for _, store := range []string{"/native/", "/dir/", "/back/"} {
		top := store + name
		s.plant(t, top)
		for row := range strings.SplitSeq(strings.ReplaceAll(modeRows, " /", " "+top+"/"), "\n") {
			if f := append(strings.Fields(row), ""); ways[f[0]][f[2]] != nil {
				verdict(t, row, f[1] == "may", ways[f[0]][f[2]](f[3], f[4]))
			}
		}
	}
}

func TestModesByEveryWayIn(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Fuse)
	s := newModeSite(t, false)
	point := s.mount(t, "allow_other")
	for name, open := range map[string]func(*testing.T, int) wayIn{
		"mount":   func(_ *testing.T, uid int) wayIn { return byKernel(t.Context(), point, uid) },
		"command": s.byCommand, "socket": s.bySocket, "S3": s.byS3, "WebHDFS": s.byWebHDFS, "console": s.byConsole, "data-port": s.byDataPort,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s.tryRows(t, name, open)
		})
	}
	t.Run("ACLs", s.testACLs)
	t.Run("jobs", s.testJobs)
	t.Run("readers of copies", func(t *testing.T) { s.testReadersOfCopies(t, point) })
	t.Run("later runs of a copy", s.testLaterRuns)
	t.Run("drafts", s.testDrafts)
	t.Run("ETags", s.testETags)
	t.Run("inodes", s.testInodes)
	t.Run("cached entries", s.testCachedEntries)
	t.Run("plain objects", s.testPlainObjects)
}

func TestModesWithSecurity(t *testing.T) {
	t.Parallel()
	s := newModeSite(t, true)
	s.tryRows(t, "socket", s.bySocket)
	holder, err := s.User(t.Context(), "bob")
	must.OK(t, err)
	verdict(t, "a certificate goes by its grants", true, failure(s.RunAs(t.Context(), holder, "cat", "/native/socket/own")))
}

func TestIgnoredModes(t *testing.T) {
	t.Parallel()
	s := newModeSite(t, false, "MILLRACE_SECURITY_IGNORE_MODES=true")
	for _, top := range []string{"/native/t", "/dir/t"} {
		s.plant(t, top)
		for _, way := range []wayIn{s.byCommand(t, eve), s.bySocket(t, eve)} {
			must.OK(t, errors.Join(way["read"](top+"/own", ""), way["put"](top+"/home/f", "")))
		}
	}
}

func (s *modeSite) testJobs(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"native", "dir", "back"} {
		from, to := "/"+store+"/jobs", "/native/of-"+store
		s.plant(t, from)
		for _, link := range []string{"to-own", "to-d"} { // a snapshot of a directory follows them
			s.run(t, "mv", from+"/pub/"+link, from+"/drop/"+link)
		}
		s.run(t, "snapshot", "create", from, to+"-root")
		const rows = `not snapshot create FROM/home TO-1
			not clone FROM/work TO-2
			not clone FROM/pub /native/jobs/pub/clone
			may clone FROM/pub TO-3
			may put - TO-3/f
			may snapshot create FROM/team TO-4
			may snapshot rm TO-4
			not cat TO-root/home/f
			not cat TO-root/drop/to-own
			not copy FROM/home TO-5
			not copy FROM TO-6
			may put - TO-6/team
			not copy FROM/open FROM/pub/f
			not copy TO-3 FROM/pub --delete
			may copy TO-3 FROM/mine/deep
			may copy TO-3 FROM/mine/deep --delete
			may copy TO-3 FROM/work
			may rm -r FROM/mine
			not du FROM
			not load FROM/home/f`
		for row := range strings.Lines(strings.NewReplacer("FROM", from, "TO", to).Replace(rows)) {
			want, command, _ := strings.Cut(strings.TrimSpace(row), " ")
			verdict(t, command, want == "may", s.user(bob).command(t.Context(), command))
		}
		says(t, fmt.Sprint(s.user(bob).command(t.Context(), "snapshot rm "+to+"-root")), "somebody else")
		for _, name := range []string{"-2", "-6/own", "-6/home/f", "-6/drop/f", "-6/work/g"} {
			if _, err := s.sdk.Stat(t.Context(), to+name, client.StatOptions{}); !errors.Is(err, errs.NotFound) {
				t.Errorf("Bob has got %s: %v", to+name, err)
			}
		}
	}
}

// testDrafts names a private file as the base of a draft, and reads that.
func (s *modeSite) testDrafts(t *testing.T) {
	c := s.dialWorker(t, bob)
	for top, name := range map[string]string{"/native/drafts": "/mine", "/back/drafts": "/mine", "/dir/drafts": "/own"} {
		s.plant(t, top)
		e, err := s.sdk.SetAttr(t.Context(), top+"/own", "", client.AttrChange{Mode: new(uint32(0o622))})
		must.OK(t, err)
		r := &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_WRITE, Number: 1, Tag: []byte(e.Tag), BaseLength: e.Size, Offset: e.Size}
		if err = s.draft(t, c, top+name, r); err == nil {
			r.Op, r.Offset, r.Length = api.DraftOp_DRAFT_OP_READ, 0, e.Size
			err = s.draft(t, c, top+name, r)
		}
		verdict(t, top, false, err)
	}
}

// testETags wants the MD5 sum of a private file hidden from those who can see its name.
func (s *modeSite) testETags(t *testing.T) {
	const p = "/native/etags/own"
	s.plant(t, "/native/etags")
	must.OK(t, s.byS3(t, ann)["put"](p, ""))
	for uid, want := range map[int]string{ann: "8d777f385d3dfec8815d20f7496026dc", bob: ""} {
		e, err := s.sdk.Stat(as(t.Context(), uid), p, client.StatOptions{})
		if must.OK(t, err); e.Inode().ETag != want {
			t.Errorf("uid %d sees the ETag %q, want %q", uid, e.Inode().ETag, want)
		}
	}
	dir, err := s.sdk.Stat(t.Context(), "/native/etags", client.StatOptions{})
	must.OK(t, err)
	page, err := s.sdk.Trees().ReadDir(as(t.Context(), bob), dir.Inode().Number, "")
	must.OK(t, err)
	for _, e := range page.Entries {
		if e.Inode().ETag != "" {
			t.Errorf("Bob's listing has the ETag of %s", e.Path)
		}
	}
}

// testInodes makes the calls of a user's own mount.
func (s *modeSite) testInodes(t *testing.T) {
	s.plant(t, "/native/inodes")
	ctx, trees := as(t.Context(), bob), s.sdk.Trees()
	in := func(p, name string) client.Name {
		e, err := s.sdk.Stat(t.Context(), "/native/inodes"+p, client.StatOptions{})
		must.OK(t, err)
		return client.Name{Mount: e.MountID, Dir: e.Inode().Number, Name: name}
	}
	own, hidden := in("/own", ""), in("/home/d/f", "")
	verdict(t, "stat", false, failure(trees.Stat(ctx, hidden.Dir)))
	verdict(t, "list", false, failure(trees.ReadDir(ctx, in("/drop", "").Dir, "")))
	verdict(t, "link", false, failure(trees.Link(ctx, own.Dir, in("", "mine"))))
	verdict(t, "unlink", false, failure(trees.Unlink(ctx, in("/home/d", "f"), false)))
	verdict(t, "chown", false, failure(trees.SetAttr(ctx, own.Mount, own.Dir, client.AttrChange{UID: new(uint32(bob))}, 0)))
	verdict(t, "mknod", false, failure(trees.Make(ctx, in("", "disk"), client.NewInode{Type: syscall.S_IFBLK})))
	s.run(t, "rm", "-r", "/native/inodes/home")
	must.OK(t, failure(s.sdk.Mkdir(ctx, "/native/inodes/home/d", client.MkdirOptions{Parents: true})))
	for _, inode := range []uint64{own.Dir, hidden.Dir} {
		if e, _ := trees.Stat(ctx, inode); e != nil && e.Ticket != nil {
			t.Errorf("Bob has a ticket of %s", e.Path)
		}
	}

	e, err := trees.Make(ctx, in("/work", "object"), client.NewInode{Type: syscall.S_IFREG, Attr: client.AttrChange{Mode: new(uint32(0o444)), UID: new(uint32)}})
	must.OK(t, err)
	w, err := trees.OpenWriter(ctx, e)
	must.OK(t, err)
	must.OK(t, errors.Join(failure(w.Write([]byte("as git does"))), w.Close()))
	if a := w.Entry().Attr; a.UID != bob || a.GID != team {
		t.Errorf("Bob's file belongs to %d:%d", a.UID, a.GID)
	}
}

func (s *modeSite) testCachedEntries(t *testing.T) {
	s.bucket.Put(t, "set/f", []byte("data"))
	for _, top := range []string{"/dir/cached", "/back/cached"} {
		s.plant(t, top)
		s.bind(t, top+"/pub/set", "set")
		var roots, bobs struct{ Entry struct{ Ticket string } }
		c := s.dialAs(t, bob)
		must.OK(t, failure(s.dialAs(t, 0).Call(object{"op": "stat", "path": top + "/own"}, &roots)))
		verdict(t, "a ticket without a seal", false, readItem(c, object{"path": top + "/own", "ticket": roots.Entry.Ticket}))
		must.OK(t, failure(c.Call(object{"op": "stat", "path": top + "/pub/set/f"}, &bobs)))
		must.OK(t, failure(s.sdk.SetAttr(t.Context(), top+"/pub", "", client.AttrChange{Mode: new(uint32(0o700))})))
		must.Eventually(t, "the closed directory hides "+top, func() bool { return readItem(c, object{"path": top + "/pub/set/f"}) != nil })
		verdict(t, "a file that was open before", true, readItem(c, object{"path": top + "/pub/set/f", "ticket": bobs.Entry.Ticket}))
		verdict(t, "its data port", false, s.byDataPort(t, bob)["read"](top+"/pub/set/f", ""))
		s.run(t, "ufs", "rm", top+"/pub/set")
	}
}

func (s *modeSite) testPlainObjects(t *testing.T) {
	anns, bobs, private := as(t.Context(), ann), as(t.Context(), bob), client.AttrChange{Mode: new(uint32(0o700))}
	must.OK(t, errors.Join(put(anns, s.sdk, "/back/plain/f", client.AttrChange{}), put(bobs, s.sdk, "/back/plain/f", client.AttrChange{})))
	verdict(t, "closing a shared directory", false, failure(s.sdk.SetAttr(bobs, "/back/plain", "", private)))
	must.OK(t, failure(s.sdk.SetAttr(anns, "/back/plain/f", "", private)))
	s.run(t, "flush")
	s.bind(t, "/indexed", "")
	for _, top := range []string{"/back", "/indexed"} {
		verdict(t, "who has set the mode", true, s.byCommand(t, ann)["read"](top+"/plain/f", ""))
		verdict(t, "another", false, s.byDataPort(t, bob)["read"](top+"/plain/f", ""))
	}
	verdict(t, "the index", false, s.byCommand(t, bob)["read"]("/indexed/.millrace-manifest.index.jsonl.gz", ""))

	closed := t.TempDir()
	must.OK(t, os.Chmod(closed, 0o700))
	s.run(t, "ufs", "add", "/closed", "file://"+closed, "--ufs-opt", "write=back", "--ufs-opt", "copies=1")
	verdict(t, "the root of a directory with write-back", false, s.byCommand(t, bob)["list"]("/closed", ""))
}
