package cluster

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// homes is a secure cluster in which Bob has made a link to Ann's home, and an administrator one for him.
// Its under-stores are /scratch and /other (native), /back, /backup (buckets) and /nas (a directory).
type homes struct {
	*copying

	bob    *client.Client
	back   cloud
	nas    string
	mount  *Process // the administrator's
	secret []byte
}

func startHomes(t *testing.T) *homes {
	t.Helper()
	testenv.Require(t, testenv.Fuse)
	n, server := prepareNative(t, 1, 1, func(cfg *Config) { cfg.Secure = true }), testenv.StartS3(t)
	h := &homes{back: newCloud(t, server, "back"), nas: t.TempDir(), secret: []byte("private")}
	for _, p := range slices.Concat(n.Masters(), n.Workers()) {
		p.Setenv("MILLRACE_SECURITY_LOCAL_ROOTS=" + filepath.Dir(h.nas))
	}
	h.copying = &copying{native: n.begin(t), cl: n.on(t, 0)}
	h.bind(t, "/other")
	h.bindCloud(t, "/back", h.back, "back")
	h.bindCloud(t, "/backup", newCloud(t, server, "backup"), "through")
	h.bindURI(t, "/nas", "file://"+h.nas, "through", nil)

	must.OK(t, writeWhole(bounded(t), h.cl, "/scratch/home/ann/key", h.secret))
	h.put(t, "/scratch/home/bob/f")
	must.OK(t, second(h.cl.Symlink(bounded(t), "/scratch/home/bob/meant", "../ann/key", client.AttrChange{})))
	h.grant(t, "write", "/scratch/home/bob")
	dir, err := h.User(t.Context(), "bob")
	must.OK(t, err)
	h.bob = h.on(t, 0, func(cfg *client.Config) { must.OK(t, cfg.Secure(dir, slog.New(slog.DiscardHandler))) })
	must.OK(t, os.Symlink("../ann", in(h.mountAs(t, dir), "scratch/home/bob/his")))
	h.run(t, "access", "grant", "boss", "admin", "/")
	dir, err = h.User(t.Context(), "boss")
	must.OK(t, err)
	h.mount = h.mountAs(t, dir)
	return h
}

func (h *homes) mountAs(t *testing.T, securityDir string, flags ...string) *Process {
	t.Helper()
	m, err := h.AddMount(flags...)
	must.OK(t, err)
	m.Setenv("MILLRACE_SECURITY_DIR=" + securityDir)
	launch(t, m)
	return m
}

func (h *homes) grant(t *testing.T, level, p string) {
	t.Helper()
	h.run(t, "access", "grant", "bob", level, p)
}

// do runs commands of the administrator. Those that begin with ! run in the mount.
func (h *homes) do(t *testing.T, script string) {
	t.Helper()
	for line := range strings.SplitSeq(script, "; ") {
		args := strings.Fields(line)
		if args[0] != "!" {
			h.run(t, args...)
			continue
		}
		cmd := exec.CommandContext(bounded(t), args[1], args[2:]...)
		cmd.Dir = h.mount.MountPoint
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
	}
}

// wantReach checks whether Bob reads ("r") and writes ("w") Ann's key by a path below his home.
func (h *homes) wantReach(t *testing.T, home, p, want string) {
	t.Helper()
	ctx, got, key, p := bounded(t), "", home+"/ann/key", home+"/bob/"+p
	if f, err := h.bob.Open(ctx, p); err == nil {
		if f.Size() > 0 {
			wantBytes(t, f, h.secret)
			got = "r"
		}
		must.OK(t, f.Close())
	}
	if err := writeWhole(ctx, h.bob, p, []byte("bob")); err == nil && h.run(t, "cat", key) == "bob" {
		got += "w"
		must.OK(t, writeWhole(ctx, h.cl, key, h.secret))
	}
	if wantPath(t, h.cl, key, h.secret); got != want {
		t.Errorf("by %s Bob has %q at Ann's key, want %q", p, got, want)
	}
}

func (h *homes) wantLink(t *testing.T, p string) {
	t.Helper()
	if e, err := h.cl.Stat(bounded(t), p, client.StatOptions{}); err != nil || !e.IsLink() {
		t.Errorf("%s is no link: %v", p, err)
	}
}

// TestLinksOfAVolumeStayInIt mounts Bob's home as the CSI mounter does, under a name that may write everywhere.
func TestLinksOfAVolumeStayInIt(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	h := startHomes(t)
	boss, err := h.User(t.Context(), "boss")
	must.OK(t, err)
	for _, home := range []string{"/other", "/back", "/nas"} {
		h.do(t, fmt.Sprintf("mkdir %s/ann; mkdir %[1]s/bob", home))
		must.OK(t, writeWhole(bounded(t), h.cl, home+"/ann/key", h.secret))
		h.grant(t, "write", home+"/bob")
		h.mount = h.mountAs(t, boss, "--path", home+"/bob", "--scoped")
		h.do(t, "! mkdir d; ! cp /etc/passwd d/f; ! mv d/f f; ! ln -s f near; ! cmp near /etc/passwd; ! rmdir d; cat "+home+"/bob/near")
		if err := os.Symlink("../ann", in(h.mount, "far")); (err != nil) != (home == "/nas") {
			t.Errorf("a link that leads upwards in %s: %v", home, err)
		}
		h.wantReach(t, home, "far/key", "")
	}
}

func TestCopiesKeepTheTrustOfLinks(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	h := startHomes(t)
	h.bindCloud(t, "/again", h.back, "read-only")
	h.run(t, "ufs", "set", "/again", "index=on")
	for i, c := range []struct{ script, home string }{
		{"copy /scratch/home /scratch/N", "/scratch/N"},
		{"clone /scratch/home /scratch/N", "/scratch/N"},
		{"copy /scratch/home /backup/N; copy /backup/N /scratch/N", "/scratch/N"},
		{"copy /scratch/home /nas/N; copy /nas/N /backup/N; copy /backup/N /other/N", "/other/N"},
		{"copy /scratch/home /back/N; flush /back; sync /again; copy /again/N /scratch/N", "/scratch/N"},
		{"copy /scratch/home /back/N; clone /back/N /scratch/N --copy", "/scratch/N"},
		{"clone /scratch/home /scratch/N; mv /scratch/N /back/N; mv /back/N /other/N", "/other/N"},
		{"! cp -r scratch/home back/N", "/back/N"},
		{"! rsync -a scratch/home/ back/N; ! mv back/N other/N", "/other/N"},
	} {
		number := strings.NewReplacer("N", fmt.Sprint("copy", i))
		home := number.Replace(c.home)
		h.do(t, number.Replace(c.script))
		h.grant(t, "write", home+"/bob")
		h.wantLink(t, home+"/bob/his")
		if strings.HasPrefix(home, "/back/") { // where tickets name the target
			h.grant(t, "read", home+"/ann")
		}
		h.wantReach(t, home, "meant", "rw")
		h.grant(t, "write", home+"/ann") // with which an unverified link would work
		h.wantReach(t, home, "his/key", "")
	}

	// The index of a bucket keeps it inert, also for those who take it from there.
	h.do(t, "flush /back; ufs import /back; sync /again; clone /again/copy7 /scratch/indexed --copy")
	for _, home := range []string{"/again/copy7", "/scratch/indexed"} {
		h.wantLink(t, home+"/bob/his")
		wantError(t, second(h.cl.Open(bounded(t), home+"/bob/his/key")), client.ErrNotFound)
	}

	// A directory would follow it.
	h.grant(t, "write", "/nas/home/bob")
	if j, _ := h.try(t, mirrorOf("/scratch/home", "/nas/home")); j.State != client.JobSucceeded || j.LeftOut != 1 {
		t.Errorf("the copy to a directory: %+v", j)
	}
	h.do(t, "copy /nas/home /scratch/restored")
	h.wantLink(t, "/scratch/restored/bob/his")
	if out, err := h.Run(t.Context(), "mv", "/scratch/home/bob/his", "/nas/home/bob/his"); err == nil {
		t.Errorf("it was moved to a directory: %s", out)
	}
	h.wantReach(t, "/nas/home", "his/key", "")
	wantPath(t, h.bob, "/nas/home/bob/meant", h.secret)

	// An administrator can make it again, and a further copy makes it like its source.
	h.do(t, "! ls -l scratch/copy0/bob; ! ln -sfn ../ann scratch/copy0/bob/his; copy /scratch/copy0 /scratch/copy1")
	h.wantReach(t, "/scratch/copy1", "his/key", "rw")
	h.do(t, "copy /scratch/home /scratch/copy1")
	h.wantReach(t, "/scratch/copy1", "his/key", "")
}

// plantBackup stores a copy of the homes whose links have these further fields in its manifest.
func (h *homes) plantBackup(t *testing.T, dir, fields string) {
	t.Helper()
	var manifest bytes.Buffer
	zip := gzip.NewWriter(&manifest)
	fmt.Fprintln(zip, `{"millrace_manifest":1}`)
	for _, l := range [][2]string{{"chain", "file"}, {"deep/up", "../ann"}, {"dir", "../ann"}, {"file", "../ann/key"}, {"here", "."}, {"trick", "here/../ann/key"}} {
		fmt.Fprintf(zip, `{"path":"bob/%s","type":"symlink","link":%q%s}`+"\n", l[0], l[1], fields)
	}
	must.OK(t, zip.Close())
	must.OK(t, writeWhole(bounded(t), h.cl, dir+"/ann/key", h.secret))
	must.OK(t, writeWhole(bounded(t), h.cl, dir+"/"+manifestName, manifest.Bytes()))
}

func TestLinksOfUnknownOriginGoByTheirTargets(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	h := startHomes(t)
	h.plantBackup(t, "/backup/released", "")
	for _, home := range []string{"/scratch/restored", "/back/restored"} {
		h.copy(t, copyOf("/backup/released", home)) // before there are grants
		wantPath(t, h.cl, home+"/bob/file", h.secret)
		h.grant(t, "write", home+"/bob")
		must.OK(t, second(h.bob.Rename(bounded(t), home+"/bob/deep/up", home+"/bob/up", client.RenameOptions{})))
		h.wantReach(t, home, "trick", "")
		for _, c := range []struct{ level, want string }{{"", ""}, {"read", "r"}, {"write", "rw"}} {
			if c.level != "" {
				h.grant(t, c.level, home+"/ann")
			}
			for _, p := range []string{"file", "chain", "dir/key", "up/key"} {
				h.wantReach(t, home, p, c.want)
			}
			if err := h.bob.Remove(bounded(t), home+"/bob/dir/key", client.RemoveOptions{}); (err == nil) != (c.want == "rw") {
				t.Errorf("with %q his removal through a link in %s: %v", c.level, home, err)
			}
		}
	}

	// None leads Bob's write to a trusted link, also in a directory that is not uploaded yet.
	h.copy(t, copyOf("/backup/released", "/back/new"))
	h.grant(t, "write", "/back/new/bob")
	h.grant(t, "read", "/back/new/ann")
	must.OK(t, second(h.cl.Symlink(bounded(t), "/back/new/ann/meant", "../../ann/key", client.AttrChange{})))
	must.OK(t, writeWhole(bounded(t), h.cl, "/back/ann/key", h.secret))
	wantError(t, writeWhole(bounded(t), h.bob, "/back/new/bob/dir/meant", nil), client.ErrPermission)

	// No origin counts that Bob could have made up.
	h.plantBackup(t, "/backup/his", `,"origin":"/scratch"`)
	h.grant(t, "write", "/backup/his")
	h.plantBackup(t, "/backup/outer/nested", `,"origin":"/scratch"`)
	h.do(t, "copy /backup/his /scratch/forged; copy /backup/outer /scratch/outer; copy /backup/released /nas/disk")
	must.OK(t, os.Remove(filepath.Join(h.nas, "disk", manifestName)))
	h.grant(t, "write", "/other")
	must.OK(t, writeWhole(bounded(t), h.cl, "/other/own/ann/key", h.secret))
	h.put(t, "/other/own/bob/f")
	must.OK(t, second(h.bob.Symlink(bounded(t), "/other/own/bob/file", "../ann/key", client.AttrChange{})))
	h.do(t, "sync /nas; copy /nas/disk /scratch/disk; ! cp -r nas/disk scratch/by-cp; mv /other/own /scratch/own")
	for _, home := range []string{"/scratch/forged", "/scratch/outer/nested", "/scratch/disk", "/scratch/by-cp", "/scratch/own"} {
		h.grant(t, "write", home+"/bob")
		h.wantLink(t, home+"/bob/file")
		h.wantReach(t, home, "file", "")
	}

	h.grant(t, "write", "/nas/restored/bob")
	h.do(t, "copy /backup/released /nas/staged; mv /nas/staged /nas/restored")
	h.wantReach(t, "/nas/restored", "file", "")
}
