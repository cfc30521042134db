package localgw

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/must"
)

// testReadersOfCopies tries the rows that change nothing on a read-only directory, on a copy in a bucket, on that copy as
// a new cluster finds it, on its copy, and on what is restored from that.
func (s *modeSite) testReadersOfCopies(t *testing.T, point string) {
	s.plant(t, "/dir/original")
	s.run(t, "ufs", "add", "/read-only", "file://"+s.source+"/original")
	s.bind(t, "/backup", "backup", "--ufs-opt", "write=through")
	s.bucket.Put(t, "backup/first/other", nil)
	s.bind(t, "/found", "backup/first")
	s.run(t, "ls", "/found") // which finds no index
	s.run(t, "copy", "/read-only", "/backup/first/t")
	s.run(t, "copy", "/found", "/backup/second")
	s.run(t, "copy", "/backup/second/t", "/native/restored")
	for _, open := range []func(*testing.T, int) wayIn{
		func(_ *testing.T, uid int) wayIn { return byKernel(t.Context(), point, uid) }, s.bySocket, s.byDataPort,
	} {
		ways := map[string]wayIn{"ann": open(t, ann), "bob": open(t, bob), "eve": open(t, eve)}
		for top, hasLinks := range map[string]bool{"/read-only": true, "/backup/first/t": false, "/found/t": false, "/backup/second/t": false, "/native/restored": true} {
			for row := range strings.Lines(modeRows) {
				f := strings.Fields(row)
				if try := ways[f[0]][f[2]]; try != nil && (f[2] == "read" || f[2] == "list") && (hasLinks || !strings.Contains(row, "/to-")) {
					verdict(t, top+": "+row, f[1] == "may", try(top+f[3], ""))
				}
			}
		}
	}
	verdict(t, "the manifest", false, s.bySocket(t, bob)["read"]("/found/t/.millrace-manifest.jsonl.gz", ""))
	verdict(t, "another user's restore", false, s.user(bob).command(t.Context(), "copy /found/t/home /native/restored/bobs"))

	for _, top := range []string{"/read-only", "/found/t"} {
		to := t.TempDir() + "/got"
		s.run(t, "get", "-r", top, to)
		for name, want := range map[string]fs.FileMode{"/own": 0o600, "/team": 0o640, "/eves": 0o600, "/home": 0o700, "/drop": 0o711} {
			if fi, err := os.Stat(to + name); err != nil || fi.Mode().Perm() != want {
				t.Errorf("get of %s%s: %v, %v; want %v", top, name, fi, err, want)
			}
		}
	}
}

// testLaterRuns changes permissions between two runs of a user's copy into a bucket.
func (s *modeSite) testLaterRuns(t *testing.T) {
	const from, to, old = "/native/runs", "/runs/now", "/runs/old"
	ctx, anns, bobs := t.Context(), s.user(ann), s.bySocket(t, bob)
	chmod := func(name string, mode uint32) error {
		return failure(s.sdk.SetAttr(ctx, from+name, "", client.AttrChange{Mode: &mode}))
	}
	s.plant(t, from)
	s.bind(t, "/runs", "runs", "--ufs-opt", "write=through")
	must.OK(t, anns.command(ctx, "copy "+from+" "+to))
	verdict(t, "a public file", true, bobs["read"](to+"/pub/f", ""))
	verdict(t, "opening another's copy", false, s.user(bob).command(ctx, "copy "+from+"/drop/f "+to+"/own"))

	must.OK(t, errors.Join(chmod("/own", 0o644), chmod("/open", 0o600), chmod("/pub", 0o700),
		put(ctx, s.sdk, from+"/pub/f", client.AttrChange{}), put(ctx, s.sdk, from+"/eves", client.AttrChange{})))
	s.run(t, "rm", "-r", from+"/home")
	must.OK(t, anns.command(ctx, "copy "+from+" "+to+" --delete --backup-dir "+old))
	verdict(t, "a file that was opened", true, bobs["read"](to+"/own", ""))
	for _, p := range []string{to + "/open", to + "/pub/f", to + "/eves", old + "/pub/f", old + "/eves", old + "/home/d/f"} {
		verdict(t, p, false, bobs["read"](p, ""))
		verdict(t, p+" by its owner", true, s.bySocket(t, ann)["read"](p, ""))
	}
	must.OK(t, put(ctx, s.sdk, to+"/home/new", client.AttrChange{}))
	verdict(t, "the name of a directory that was removed", true, bobs["read"](to+"/home/new", ""))

	s.run(t, "copy", from+"/drop/f", "/runs/one")
	must.OK(t, errors.Join(chmod("/drop/f", 0o600), put(ctx, s.sdk, from+"/drop/f", client.AttrChange{UID: new(uint32(eve))})))
	s.run(t, "copy", from+"/drop/f", "/runs/one", "--backup-dir", "/runs/earlier")
	verdict(t, "the public version", true, bobs["read"]("/runs/earlier/one", ""))
	verdict(t, "the private version", false, bobs["read"]("/runs/one", ""))

	must.OK(t, failure(s.sdk.SetAttr(ctx, to+"/drop", "", client.AttrChange{Mode: new(uint32(0o700))})))
	s.run(t, "copy", to, "/native/runs-restored")
	verdict(t, "a directory that was closed in the copy", false, bobs["read"]("/native/runs-restored/drop/f", ""))

	must.OK(t, put(ctx, s.sdk, from+"/public/f", client.AttrChange{}))
	s.run(t, "copy", from+"/public", "/runs/public")
	verdict(t, "the manifest of a public copy", true, bobs["read"]("/runs/public/.millrace-manifest.jsonl.gz", ""))

	must.OK(t, put(ctx, s.sdk, "/runs/shared/f", client.AttrChange{}))
	for range 2 {
		verdict(t, "closing a shared directory", false, anns.command(ctx, "copy "+from+"/pub /runs/shared"))
	}
	verdict(t, "which stays open", true, bobs["read"]("/runs/shared/f", ""))
}
