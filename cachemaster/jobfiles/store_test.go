package jobfiles

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// master is a store that others reach directly, unless it answers with an error.
type master struct {
	Store

	err error
}

func (m *master) Read(_ context.Context, name string) ([]byte, error) {
	if m.err != nil {
		return nil, m.err
	}
	return m.Dir.Read(name)
}

func (m *master) Write(_ context.Context, name string, packed []byte) error {
	if m.err != nil {
		return m.err
	}
	return m.Dir.Write(name, packed)
}

func three(t *testing.T) (a, b, c *master) {
	t.Helper()
	all := []*master{{}, {}, {}}
	for i, m := range all {
		m.Dir = Dir(filepath.Join(t.TempDir(), "jobs"))
		m.Group = func() ([]Peer, error) { return []Peer{all[(i+1)%3], all[(i+2)%3]}, nil }
	}
	return all[0], all[1], all[2]
}

func TestListOutlivesDisks(t *testing.T) {
	a, b, c := three(t)
	var paths []string
	for i := range 1000 {
		paths = append(paths, fmt.Sprint("/\xff\n", strings.Repeat("x", 3000), i))
	}
	b.err, c.err = errs.NoSpace, errs.Unavailable
	if _, err := a.PutList(t.Context(), paths); errs.KindOf(err) != errs.Unavailable {
		t.Fatalf("a list on one disk of three: %v", err)
	}
	b.err = nil
	parts, err := a.PutList(t.Context(), paths)
	must.OK(t, err)

	must.OK(t, os.RemoveAll(string(a.Dir)))
	b.err, c.err = errs.Unavailable, nil
	if _, err := c.List(t.Context(), parts); errs.KindOf(err) != errs.Unavailable {
		t.Errorf("while the one that has it is away: %v", err)
	}
	b.err = nil
	st, later := &fsm.State{Jobs: map[string]fsm.Job{"J": {ID: "J", Spec: fsm.Spec{List: parts}}}}, time.Now().Add(2*grace)
	must.OK(t, c.Tend(t.Context(), st, later))
	must.OK(t, os.Truncate(filepath.Join(string(b.Dir), parts[1]), 100))
	if got, err := b.List(t.Context(), parts); err != nil || !slices.Equal(got, paths) {
		t.Errorf("with a damaged part: %d paths, %v", len(got), err)
	}

	must.OK(t, b.Tend(t.Context(), &fsm.State{}, later))
	must.OK(t, c.Tend(t.Context(), &fsm.State{}, time.Now()))
	_, err = c.List(t.Context(), parts) // its job may be on its way
	must.OK(t, err)
	must.OK(t, c.Tend(t.Context(), &fsm.State{}, later))
	if _, err := a.List(t.Context(), parts); errs.KindOf(err) != errs.NotFound {
		t.Errorf("a list that no job needs: %v", err)
	}
}

func TestNamesStayInside(t *testing.T) {
	a, _, _ := three(t)
	for _, name := range []string{"", "../state.db", "part.../x." + hash(nil)} {
		_, err := a.Dir.Read(name)
		if errs.KindOf(err) != errs.Invalid || errs.KindOf(a.Dir.Write(name, nil)) != errs.Invalid {
			t.Errorf("%q: %v", name, err)
		}
	}
}

// TestResume: another master finds the failures that the record counts, and no others.
func TestResume(t *testing.T) {
	a, b, _ := three(t)
	const all, passed = 3500, 3200
	c := a.Collect("J")
	var told, held []fsm.Path
	for i := range uint64(all) {
		f := Failure{Path: fsm.Path(fmt.Sprint("/%\xff", i)), Place: i + 1, Held: i%3 == 0}
		switch c.Add(f); {
		case f.Place > passed:
		case f.Held:
			held = append(held, f.Path)
		default:
			told = append(told, f.Path)
		}
	}
	must.OK(t, c.Flush(t.Context()))
	j, f := &fsm.Job{ID: "J", Files: fsm.Sums{Failed: passed}}, c.Failures()
	if n := len(f.Told.Tail) + len(f.Held.Tail); n != all-3*partNames {
		t.Errorf("%d names are still in memory", n)
	}
	f.Passed = passed
	must.OK(t, a.PutFailures(t.Context(), j, f))
	must.OK(t, os.RemoveAll(string(a.Dir)))

	c, err := b.Resume(t.Context(), j)
	must.OK(t, err)
	for _, skip := range []int{0, 999, 2000, len(told), len(told) + 1001, passed} {
		var got []fsm.Path
		for f, err := range b.Each(t.Context(), skip, c.Failures().Told, c.Failures().Held) {
			must.OK(t, err)
			got = append(got, f.Path)
		}
		if !slices.Equal(got, slices.Concat(told, held)[skip:]) {
			t.Errorf("behind %d there are %d names, or other ones", skip, len(got))
		}
	}
}

func TestMemoryIsBounded(t *testing.T) {
	c := (&Store{}).Collect("J")
	for range maxWaiting + 5 {
		c.Add(Failure{LeftOut: true})
	}
	if f := c.Failures(); f.Told.Len() != maxWaiting || f.LeftOut != maxWaiting+5 {
		t.Errorf("%d names of %d", f.Told.Len(), f.LeftOut)
	}
}
