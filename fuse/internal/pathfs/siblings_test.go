package pathfs

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
)

// asks returns how many questions to a master looks at some names of /many
// take, one after the other.
func (f *rig) asks(t *testing.T, c *fusetest.Client, dir uint64, from, to int) int64 {
	t.Helper()
	before := c.Stats.Load()
	for i := from; i < to; i++ {
		if _, st := f.lookup(t, dir, fmt.Sprintf("f%06d", i)); st != gofuse.OK {
			t.Fatal(i, st)
		}
		synctest.Wait() // a listing that began comes to its end
	}
	return c.Stats.Load() - before
}

// TestSiblingsAreListed looks at names one by one: after a few the rest come
// with listings that grow with the questions.
func TestSiblingsAreListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fusetest.NewClient(time.Hour)
		c.PutSampleTree(3000)
		f := newRig(t, c)
		many, st := f.lookup(t, kernel.RootID, "many")
		if st != gofuse.OK {
			t.Fatal(st)
		}
		dir := many.NodeId
		if n := f.asks(t, c, dir, 0, 2); n != 2 || c.Lists.Load() != 0 {
			t.Errorf("%d questions, %d listings for two names", n, c.Lists.Load())
		}
		if n := f.asks(t, c, dir, 2, 256); n != 1 || c.Lists.Load() != 1 {
			t.Errorf("%d questions, %d listings for the 256 that are listed first", n, c.Lists.Load())
		}
		if n := f.asks(t, c, dir, 256, 300); n != 13 || c.Lists.Load() != 2 {
			t.Errorf("%d questions, %d listings until the directory is listed further", n, c.Lists.Load())
		}
		if n := f.asks(t, c, dir, 300, 3000); n != 0 {
			t.Errorf("%d questions about names that were listed", n)
		}
		if _, st := f.lookup(t, dir, "none"); st != gofuse.OK || c.Lists.Load() != 2 {
			t.Errorf("%v, %d listings", st, c.Lists.Load())
		}
	})
}

// TestSiblingsInVain lists nothing twice that is of no use: answers that must
// not be kept, and a listing that fails.
func TestSiblingsInVain(t *testing.T) {
	for name, tc := range map[string]struct {
		valid time.Duration
		err   error
	}{
		"not to be kept": {0, nil},
		"failing":        {time.Hour, errs.E(errs.Unavailable, "", "", errors.New("no master"))},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := fusetest.NewClient(tc.valid)
				c.PutSampleTree(300)
				f := newRig(t, c)
				many, _ := f.lookup(t, kernel.RootID, "many")
				c.Fail(tc.err)
				for i := range 290 {
					f.lookup(t, many.NodeId, fmt.Sprintf("f%06d", i))
					synctest.Wait()
				}
				if n := c.Lists.Load(); n != 1 {
					t.Errorf("%d listings", n)
				}
			})
		})
	}
}
