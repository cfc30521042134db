package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// longList gives a master a directory of 40 files, with a directory behind each tenth,
// and returns the keys.
func longList(m *fakeMaster) (keys []string) {
	for i := range 40 {
		p := fmt.Sprintf("/d/f%03d", i)
		m.addFile(p, "1", int64(i), 1<<20, time.Time{})
		m.listing, keys = append(m.listing, m.files[p]), append(keys, p)
		if i%10 == 9 {
			m.listing = append(m.listing, &api.Entry{Path: []byte(p + "d"), Type: api.FileType_FILE_TYPE_DIR})
			keys = append(keys, p+"d/")
		}
	}
	return keys
}

func keysOf(t *testing.T, c *Client, o ListOptions) (keys []string, err error) {
	t.Helper()
	for e, err := range c.List(t.Context(), "/d", o) {
		if err != nil {
			return keys, err
		}
		if e.Dir {
			e.Path += "/"
		}
		keys = append(keys, e.Path)
	}
	return keys, nil
}

// TestPartIsResumed exactly behind its last entry, and the limit is that of all streams
// together.
func TestPartIsResumed(t *testing.T) {
	c := newCluster(t, 0)
	keys := longList(c.master)
	cl := c.dial(t)
	for _, tc := range []struct {
		o    ListOptions
		want []string
	}{
		{ListOptions{Ordered: true}, keys},
		{ListOptions{Limit: 25}, keys[:25]},
		{ListOptions{Limit: 11}, keys[:11]},
		{ListOptions{After: keys[10], Limit: 20}, keys[11:31]},
		{ListOptions{Prefix: "f01"}, keys[11:22]},
	} {
		for cut := range 3 {
			c.master.set(func() { c.master.cutAfter = cut })
			got, err := keysOf(t, cl, tc.o)
			if diff := cmp.Diff(tc.want, got); diff != "" || err != nil {
				t.Errorf("%+v, cut after %d messages: %v, %s", tc.o, cut, err, diff)
			}
		}
	}
}

func TestCutListGivesEachNameOnce(t *testing.T) {
	c := newCluster(t, 0)
	keys := longList(c.master)
	c.master.cutAfter = 1
	seen := map[string]int{}
	for e, err := range c.dial(t).List(t.Context(), "/d", ListOptions{}) {
		must.OK(t, err)
		if seen[e.Path]++; len(seen) == 3 { // some that were given go, and the others get another order
			c.master.set(func() {
				c.master.listing = slices.Clone(c.master.listing[3:])
				slices.Reverse(c.master.listing)
			})
		}
	}
	for _, key := range keys {
		if n := seen[strings.TrimSuffix(key, "/")]; n != 1 {
			t.Errorf("%s was given %d times", key, n)
		}
	}
}

func TestPartThatIsNone(t *testing.T) {
	c := newCluster(t, 0)
	cl := c.dial(t)
	for _, o := range []ListOptions{{Limit: -1}, {Prefix: "a/b"}} {
		if got, err := keysOf(t, cl, o); len(got) > 0 || !errors.Is(err, errs.Invalid) {
			t.Errorf("%+v: %q, %v", o, got, err)
		}
	}
}
