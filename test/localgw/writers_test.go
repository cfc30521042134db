package localgw

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// maxWriters is the documented limit of a client.
const maxWriters = 16384

// inParallel calls f for the numbers below n.
func inParallel(n int, f func(int) error) error {
	var g errgroup.Group
	g.SetLimit(32)
	for i := range n {
		g.Go(func() error { return f(i) })
	}
	return g.Wait()
}

func TestUsersShareTheWritersOfAMount(t *testing.T) {
	testmode.Long(t)
	s := newModeSite(t, false)
	point, data := s.mount(t, "allow_other"), make([]byte, 3<<20)
	rand.Read(data)
	for _, store := range []string{"/native", "/back", "/dir"} {
		name := func(i int) string { return fmt.Sprint(point, store, "/", i) }
		create := func(uid, i int) (*os.File, error) {
			return testenv.AsUser(uid, func() (*os.File, error) { return os.OpenFile(name(i), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644) })
		}
		must.OK(t, os.Chmod(point+store, 0o777))
		files := make([]*os.File, maxWriters)
		must.OK(t, inParallel(maxWriters, func(i int) (err error) {
			files[i], err = create(ann, i)
			return err
		}))
		if _, err := create(ann, -1); !errors.Is(err, unix.EMFILE) || !errors.Is(failure(os.Stat(name(-1))), fs.ErrNotExist) {
			t.Fatalf("%s: got %v, want EMFILE and no file", store, err)
		}
		bobs, err := create(bob, -1)
		must.OK(t, err)
		for _, f := range []*os.File{bobs, files[0]} {
			must.OK(t, errors.Join(failure(f.Write(data)), f.Sync()))
			if got, err := os.ReadFile(f.Name()); !bytes.Equal(got, data) {
				t.Errorf("%s has %d other bytes: %v", f.Name(), len(got), err)
			}
		}
		must.OK(t, errors.Join(bobs.Close(), inParallel(maxWriters, func(i int) error { return errors.Join(failure(files[i].Write(data[:1])), files[i].Close()) })))
	}
}

func TestUsersShareTheDraftsOfAWorker(t *testing.T) {
	testmode.Long(t)
	s := newModeSite(t, false)
	dir, err := s.sdk.Stat(t.Context(), "/native", client.StatOptions{})
	must.OK(t, err)
	begin := func(c *client.Client, user string) error {
		w, err := c.OpenWriter(fairshare.WithUser(t.Context(), user), "/native/f", client.WriteOptions{MissingIn: dir})
		if err != nil {
			return err
		}
		return w.Truncate(1)
	}
	for range 2 {
		c, err := s.Client(t.Context(), nil)
		must.OK(t, err)
		t.Cleanup(func() { c.Close() })
		must.OK(t, inParallel(maxWriters, func(int) error { return begin(c, "ann") }))
	}
	if err := begin(s.sdk, "ann"); !errors.Is(err, errs.NoSpace) {
		t.Errorf("got %v, want %v", err, errs.NoSpace)
	}
	must.OK(t, begin(s.sdk, "bob"))
}
