package cluster

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
)

func lastCloseWins(t *testing.T, w *writing) {
	here, there := w.on(t, 0), w.on(t, 1)
	for _, size := range []int64{onePut, inParts} {
		early, late := content("early", size+7), content("model", size)
		a, b := draft(t, here, "/model", client.WriteOptions{}, late), draft(t, there, "/model", client.WriteOptions{}, early)
		must.OK(t, b.Close())
		w.holds(t, "/model", early)
		must.OK(t, a.Close())
		w.holds(t, "/model", late) // the last close wins
		must.OK(t, readWhole(bounded(t), here, "/model", size))
		must.OK(t, harness.Until(bounded(t), func() error { return readWhole(t.Context(), there, "/model", size) }))
	}
	must.OK(t, writeWhole(bounded(t), here, "/log", []byte("1")))
	keep := client.WriteOptions{Keep: true}
	a, b := draft(t, here, "/log", keep, []byte("a")), draft(t, there, "/log", keep, []byte("b"))
	must.OK(t, a.Close())
	wantFailure(t, b.Close(), client.ErrStale, "/log")
	w.holds(t, "/log", []byte("1a"))
	w.leavesNoUpload(t)
}

// Somebody else replaces the object at the last moment: while the commit is on its way.
func writeMeetsAnOutsider(t *testing.T, w *writing) {
	cl, ours, theirs := w.on(t, 0), []byte("ours"), []byte("theirs")
	for name, c := range map[string]struct {
		before  int64
		options client.WriteOptions
		refusal error
	}{
		"whole":           {before: onePut},
		"append":          {onePut, client.WriteOptions{Keep: true}, client.ErrStale},
		"append in parts": {inParts, client.WriteOptions{Keep: true}, client.ErrStale},
		"exclusive":       {0, client.WriteOptions{Exclusive: true}, client.ErrExists},
	} {
		t.Run(name, func(t *testing.T) {
			path, want := "/"+name, ours
			if c.before > 0 {
				must.OK(t, writeWhole(bounded(t), cl, path, content("old", c.before)))
			}
			var outsider error
			replaced := w.once(t, isCommit, func(*http.Request) testenv.Fault {
				_, outsider = w.bucket.S3.PutObject(t.Context(), w.bucket.Name, name, bytes.NewReader(theirs))
				return testenv.Fault{}
			})
			err := writeWith(bounded(t), cl, path, c.options, ours)
			if c.refusal == nil {
				must.OK(t, err)
			} else {
				wantFailure(t, err, c.refusal, path)
				want = theirs
			}
			replaced()
			must.OK(t, outsider)
			w.holds(t, path, want)
			w.leavesNoUpload(t)
		})
	}
}

func writeUnderOpenReaders(t *testing.T, w *writing) {
	const size, piece = 24 << 20, 1 << 20
	cl, mount, old := w.on(t, 0), w.mount(t), content("old", size)
	w.bucket.Put(t, "cold", old)
	must.OK(t, writeWhole(bounded(t), cl, "/cached", old))
	for _, name := range []string{"cold", "cached"} {
		bySDK, err := cl.Open(t.Context(), "/"+name)
		must.OK(t, err)
		byMount, err := os.Open(filepath.Join(mount.MountPoint, name))
		must.OK(t, err)
		read := func(off int64) (stale int) {
			for _, f := range []io.ReaderAt{bySDK, byMount} {
				got := make([]byte, piece)
				n, err := f.ReadAt(got, off)
				if !bytes.Equal(got[:n], old[off:][:n]) {
					t.Fatalf("%T of %s read bytes of another version at %d", f, name, off)
				}
				if errors.Is(err, client.ErrStale) || errors.Is(err, syscall.ESTALE) {
					stale++
					continue
				}
				must.OK(t, err)
			}
			return stale
		}
		if read(size/2) > 0 {
			t.Fatalf("%s is stale before it is written", name)
		}
		must.OK(t, os.WriteFile(byMount.Name(), content(name, size), 0o600))
		must.OK(t, harness.Until(bounded(t), func() error { return readWhole(t.Context(), cl, "/"+name, size) }))
		for off := int64(0); off < size; off += piece {
			read(off)
		}
		must.OK(t, errors.Join(bySDK.Close(), byMount.Close()))
	}
}

func TestWriterKeepsToItsGrants(t *testing.T) {
	t.Parallel()
	w := start(t, 1, 1, func(cfg *Config) {
		roomForDrafts(cfg)
		cfg.Secure, cfg.LocalRoots = true, []string{filepath.Dir(cfg.Dir)}
	}).bindBucket(t)
	old, data := []byte("old"), []byte("new")
	w.bucket.Put(t, "annex/file", old)
	w.run(t, "mkdir", "/ann")
	w.run(t, "access", "grant", "ann", "load", "/")
	w.run(t, "access", "grant", "ann", "write", "/ann")
	dir, err := w.User(t.Context(), "ann")
	must.OK(t, err)
	ctx := bounded(t)
	for _, host := range []string{w.Workers()[0].Name, "elsewhere"} { // by the Unix socket, and by TLS
		ann := w.on(t, 0, func(cfg *client.Config) {
			cfg.HostID = host
			must.OK(t, cfg.Secure(dir, slog.New(slog.DiscardHandler)))
		})
		must.OK(t, writeWhole(ctx, ann, "/ann/file", data))
		own, err := ann.Stat(ctx, "/ann", client.StatOptions{})
		must.OK(t, err)
		_, out := ann.Rename(ctx, "/ann/file", "/annex/file", client.RenameOptions{})
		_, in := ann.Rename(ctx, "/annex/file", "/ann/file", client.RenameOptions{})
		_, mkdir := ann.Mkdir(ctx, "/annex/dir", client.MkdirOptions{})
		moved := draft(t, ann, "/ann/moved", client.WriteOptions{}, data)
		moved.Moved("/annex/new", nil)
		for what, err := range map[string]error{
			"rename out": out, "rename in": in, "mkdir": mkdir,
			"write":  writeWhole(ctx, ann, "/annex/file", data),
			"remove": ann.Remove(ctx, "/annex/file", client.RemoveOptions{}),
			// The worker alone judges these two.
			"write of a missing name": writeWith(ctx, ann, "/annex/new", client.WriteOptions{MissingIn: own}, data),
			"close of a moved draft":  moved.Close(),
		} {
			if !errors.Is(err, client.ErrPermission) {
				t.Errorf("%s on %s: got %v, want a refusal", what, host, err)
			}
		}
		w.holds(t, "/ann/file", data)
	}
	err = os.WriteFile(filepath.Join(w.mount(t).MountPoint, "annex/file"), data, 0o600)
	if !errors.Is(err, syscall.EROFS) && !errors.Is(err, syscall.EACCES) {
		t.Errorf("a mount that may only read: got %v, want a refusal", err)
	}
	w.holds(t, "/annex/file", old)
	w.holds(t, "/annex/new", nil)
}
