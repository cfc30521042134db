package cluster

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// writersOutlastFullQuota begins with a quota of 4 MiB, of which the file "second" has the 3 MiB of old.
func writersOutlastFullQuota(t *testing.T, h twoHosts, dir string, old []byte) {
	data := content("more", 24<<20)
	wantError(t, os.WriteFile(dir+"second", data, 0o644), unix.ENOSPC)
	wantPath(t, h.on(t, 1), "/quota/second", old)

	f := openFile(t, dir+"log", os.O_RDWR|os.O_CREATE|os.O_APPEND)
	must.OK(t, second(f.Write(data[:2<<20])))
	wantError(t, f.Sync(), unix.ENOSPC)
	wantError(t, second(f.WriteString("refused")), unix.ENOSPC)
	must.OK(t, os.Remove(dir+"second"))
	n, err := f.Write(data[2<<20:]) // until the worker refuses a chunk
	wantError(t, err, unix.ENOSPC)
	n += 2 << 20
	wantBytes(t, f, data[:n])
	must.OK(t, f.Truncate(int64(n-100)))
	wantBytes(t, f, data[:n-100])

	h.run(t, "ufs", "set", "/quota", "quota_bytes=32MiB")
	must.Eventually(t, "the worker knows the new quota", func() bool { return f.Sync() == nil })
	must.OK(t, errors.Join(second(f.Write(data[n-100:])), f.Close()))
	wantPath(t, h.on(t, 1), "/quota/log", data)
}

func TestRewritesWhenTheMountEnds(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for _, end := range []string{"stopped", "killed"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			n := prepareNative(t, 1, 1, nil).begin(t)
			mount, cl := n.mountOn(t, 0), n.on(t, 0)
			a, b, old, half := mount.MountPoint+"/scratch/", n.mountOn(t, 0).MountPoint+"/scratch/", content("old", 2<<20), content("half", 1<<20)
			for _, name := range []string{"log", "closed", "checkpoint", "patched"} {
				putFile(t, a+name, old)
			}
			tail := openFile(t, b+"log", os.O_RDONLY)
			rewrite(t, a+"checkpoint", half)
			must.OK(t, second(openFile(t, a+"patched", os.O_WRONLY).Write(half)))
			closed, log := openFile(t, a+"closed", os.O_WRONLY|os.O_TRUNC), openFile(t, a+"log", os.O_WRONLY|os.O_TRUNC)
			lines := 0
			for range time.Tick(time.Second) {
				must.OK(t, errors.Join(second(closed.WriteString("line\n")), second(log.WriteString("line\n"))))
				if lines++; lines == 13 {
					break
				}
			}
			must.Eventually(t, "a reader of the old log sees the new one", func() bool {
				head := make([]byte, 4)
				return second(tail.ReadAt(head, 0)) == nil && string(head) == "line"
			})
			must.OK(t, closed.Close())
			want := map[string][]byte{"/scratch/log": old}
			if end == "killed" {
				mount.Kill()
			} else {
				must.OK(t, mount.Terminate(waitTimeout))
				wantFile(t, b+"log", []byte(strings.Repeat("line\n", lines)))
				want["/scratch/checkpoint"] = half
			}
			wantBytes(t, openFile(t, b+"checkpoint", os.O_RDWR), old) // the open waits until the truncation has lapsed
			wantFile(t, b+"patched", append(bytes.Clone(half), old[len(half):]...))
			recoverAll(t, cl, want)
			n.run(t, "fsck")
		})
	}
}

func recoverAll(t *testing.T, cl *client.Client, want map[string][]byte) {
	t.Helper()
	files, err := cl.RecoveryFiles(bounded(t))
	if err != nil || len(files) != len(want) {
		t.Fatalf("these can be recovered: %v, %v", files, err)
	}
	for _, f := range files {
		displaced := strings.HasSuffix(f.Path, "log")
		if displaced {
			wantError(t, cl.StoreRecoveryFile(bounded(t), &f, false), client.ErrStale)
		}
		must.OK(t, cl.StoreRecoveryFile(bounded(t), &f, displaced))
		wantPath(t, cl, f.Path, want[f.Path])
		wantError(t, cl.StoreRecoveryFile(bounded(t), &f, true), client.ErrNotFound)
	}
}

func (g granted) holdForRewrites(t *testing.T) {
	ctx, old := bounded(t), []byte("old")
	for _, path := range []string{"/scratch/ann/log", "/scratch/shared/log"} {
		must.OK(t, writeWhole(ctx, g.admin, path, old))
		e, err := g.admin.Stat(ctx, path, client.StatOptions{})
		must.OK(t, err)
		if hers, err := g.ann.Trees().OpenWriter(ctx, e); strings.Contains(path, "shared") {
			must.OK(t, err)
			wantError(t, g.ann.Trees().Empty(hers, func() {}), client.ErrPermission)
		}
		w, err := g.admin.Trees().OpenWriter(ctx, e)
		must.OK(t, err)
		must.OK(t, errors.Join(g.admin.Trees().Empty(w, func() {}), w.Save()))
		w.Abort()
	}
	recoverAll(t, g.ann, map[string][]byte{"/scratch/ann/log": old})
	others, err := g.admin.RecoveryFiles(ctx)
	must.OK(t, err)
	wantError(t, g.ann.DiscardRecoveryFile(ctx, &others[0]), client.ErrPermission)
	wantError(t, g.ann.CopyRecoveryFile(ctx, &bytes.Buffer{}, &others[0]), client.ErrNotFound)
}

func TestRefusedTruncationErasesNoLaterWrite(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 1, 1, nil).begin(t)
	a, b, data := n.mountOn(t, 0).MountPoint+"/scratch/f", n.mountOn(t, 0).MountPoint+"/scratch/f", content("f", 3<<20)
	f := openFile(t, a, os.O_RDWR|os.O_CREATE)
	must.OK(t, errors.Join(second(f.WriteAt([]byte("old"), 4<<20)), f.Sync(), second(f.Write(data))))
	n.run(t, "ufs", "set", "/scratch", "quota_bytes=1MiB")
	must.OK(t, f.Truncate(2<<20))
	other := openFile(t, b, os.O_WRONLY)
	must.OK(t, errors.Join(second(other.WriteAt([]byte("new"), 4<<20)), other.Close()))
	n.run(t, "ufs", "set", "/scratch", "quota_bytes=32MiB")
	wantError(t, f.Close(), unix.ENOSPC)
	wantFile(t, b, append(make([]byte, 4<<20), "new"...))
}
