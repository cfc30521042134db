package cachemaster

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/internal/metrics"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/ufs"
)

// odd is a name that no tree of files can show, refused one that may not be read.
func odd(path string) ufs.LeftOut {
	return ufs.LeftOut{Path: path, Err: errs.E(errs.Unsupported, "", "", errors.New("the key is no path"))}
}

func refused(path string) ufs.LeftOut {
	return ufs.LeftOut{Path: path, Err: errs.E(errs.Permission, "list", path, nil)}
}

// told lists with the wish to be told of what is left out, and returns all in the
// order in which it came: names that were left out with their kind.
func (c *cluster) told(t *testing.T, r *api.ListRequest) ([]string, error) {
	t.Helper()
	r.WithLeftOut = true
	stream, err := c.ns.List(t.Context(), r)
	if err != nil {
		return nil, err
	}
	var all []string
	for {
		b, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err != nil {
			return all, err
		}
		left := b.GetLeftOut()
		for i := 0; i <= len(b.GetEntries()); i++ {
			for len(left) > 0 && int(left[0].GetBefore()) == i {
				all = append(all, fmt.Sprintf("%s: %v", left[0].GetPath(), errs.Kind(left[0].GetKind())))
				left = left[1:]
			}
			if i < len(b.GetEntries()) {
				all = append(all, string(b.GetEntries()[i].GetPath()))
			}
		}
		if len(left) > 0 {
			t.Errorf("left out behind the end of a message: %v", left)
		}
	}
}

// TestListGoesOn: one directory that may not be read, and names that are no
// paths, are told at their places; who does not ask gets the failure.
func TestListGoesOn(t *testing.T) {
	t.Parallel()
	s := memufs.New(map[string]string{"a/1": "1", "z/1": "1"})
	s.LeaveOut(odd("/x"), odd("a//1"), refused("lost"), refused("m"), refused("m/hidden"))
	c := start(t, t.TempDir(), map[string]*memufs.Store{"s": s, "nested": memufs.New(map[string]string{"k": "1"})}, testConfig())
	c.mount(t, "/", "mem://s", nil)
	c.mount(t, "/m", "mem://nested", nil)
	for name, tc := range map[string]struct {
		req  *api.ListRequest
		want []string
	}{
		"all": {
			&api.ListRequest{Path: []byte("/"), Recursive: true},
			[]string{"//x: not supported", "/a//1: not supported", "/a/1", "/lost: permission denied", "/m/k", "/z/1"},
		},
		"resumed": {
			&api.ListRequest{Path: []byte("/"), Recursive: true, StartAfter: []byte("/a/1")},
			[]string{"/lost: permission denied", "/m/k", "/z/1"},
		},
	} {
		got, err := c.told(t, tc.req)
		if diff := cmp.Diff(tc.want, got); diff != "" || err != nil {
			t.Errorf("%s: %v (-want +got)\n%s", name, err, diff)
		}
	}
	children := []string{"/m", "/a", "/z", "//x: not supported", "/lost: permission denied"}
	for range 2 {
		got, err := c.told(t, &api.ListRequest{Path: []byte("/")})
		// Among children, what is left out has no promised place: it is compared behind them.
		slices.SortStableFunc(got, func(a, b string) int { return strings.Count(a, ": ") - strings.Count(b, ": ") })
		if diff := cmp.Diff(children, got); diff != "" || err != nil {
			t.Errorf("children: %v (-want +got)\n%s", err, diff)
		}
	}
	for _, recursive := range []bool{true, false} {
		_, err := c.list(t, &api.ListRequest{Path: []byte("/"), Recursive: recursive})
		wantKind(t, fmt.Sprintf("not asked, recursive %t", recursive), err, errs.Permission)
	}
	s.LeaveOut(odd("b")) // without a failure both succeed, and the cache knows it too
	for range 2 {
		if got, err := c.list(t, &api.ListRequest{Path: []byte("/")}); err != nil || len(got) != 3 {
			t.Errorf("%v, %v", got, err)
		}
		if got, err := c.told(t, &api.ListRequest{Path: []byte("/")}); err != nil || !strings.Contains(fmt.Sprint(got), "/b: not supported") {
			t.Errorf("%v, %v", got, err)
		}
	}
}

// TestNestedMountThatFails does not end the list of everything, whatever its
// under-store says; who does not ask gets its error.
func TestNestedMountThatFails(t *testing.T) {
	t.Parallel()
	for _, kind := range []errs.Kind{errs.Unavailable, errs.NotFound, errs.Unsupported} {
		broken := memufs.New(map[string]string{"k": "1"})
		c := start(t, t.TempDir(), map[string]*memufs.Store{"s": memufs.New(map[string]string{"a": "1", "z": "1"}), "broken": broken}, testConfig())
		c.mount(t, "/", "mem://s", nil)
		c.mount(t, "/m", "mem://broken", nil)
		broken.Fail(errs.E(kind, "list", "", errors.New("broken")))
		got, err := c.told(t, &api.ListRequest{Path: []byte("/"), Recursive: true})
		want := kind
		if kind == errs.Unsupported {
			want = errs.Unknown // it is a failure, and no odd name
		}
		if diff := cmp.Diff([]string{"/a", "/m: " + want.String(), "/z"}, got); diff != "" || err != nil {
			t.Errorf("%v: %v (-want +got)\n%s", kind, err, diff)
		}
		if _, err = c.list(t, &api.ListRequest{Path: []byte("/"), Recursive: true}); err == nil {
			t.Errorf("%v: who does not ask gets no error", kind)
		}
		_, err = c.told(t, &api.ListRequest{Path: []byte("/m"), Recursive: true})
		wantKind(t, "the mount itself", err, kind)
		c.mount(t, "/m/below", "mem://s", nil)
		got, err = c.told(t, &api.ListRequest{Path: []byte("/m"), Recursive: true})
		below := []string{"/m: " + want.String(), "/m/below/a", "/m/below/z"}
		switch kind {
		case errs.NotFound:
			below = below[1:]
		case errs.Unavailable: // it may be there again when the list is taken up
			below = nil
			wantKind(t, "a root that may come back", err, kind)
			err = nil
		default:
		}
		if diff := cmp.Diff(below, got); diff != "" || err != nil {
			t.Errorf("%v, below the mount: %v (-want +got)\n%s", kind, err, diff)
		}
		got, err = c.told(t, &api.ListRequest{Path: []byte("/m")})
		if kind == errs.NotFound {
			err = errs.NotFound // the mount table alone makes the directory
		}
		wantKind(t, "the mount itself", err, kind)
		if diff := cmp.Diff([]string{"/m/below"}, got); diff != "" {
			t.Errorf("%v: what comes before the error (-want +got)\n%s", kind, diff)
		}
	}
}

// TestFileThatCannotBeRead: a version tag that no ticket holds concerns one file.
func TestFileThatCannotBeRead(t *testing.T) {
	t.Parallel()
	s := memufs.New(map[string]string{"a": "1", "b": strings.Repeat("t", block.MaxTagLength+1), "c": "1"})
	c := start(t, t.TempDir(), map[string]*memufs.Store{"s": s}, testConfig())
	c.mount(t, "/", "mem://s", nil)
	for _, recursive := range []bool{true, false} {
		got, err := c.told(t, &api.ListRequest{Path: []byte("/"), Recursive: recursive, WithTickets: true})
		if diff := cmp.Diff([]string{"/a", "/b: invalid request", "/c"}, got); diff != "" || err != nil {
			t.Errorf("%v (-want +got)\n%s", err, diff)
		}
		_, err = c.list(t, &api.ListRequest{Path: []byte("/"), Recursive: recursive, WithTickets: true})
		wantKind(t, "not asked", err, errs.Invalid)
	}
}

// TestManyLeftOut: a list names a million failures one by one, an answer about
// usage the first ones and their number.
func TestManyLeftOut(t *testing.T) {
	t.Parallel()
	s := memufs.New(map[string]string{"a": "22"})
	const many = 3 * listBatch
	var names []ufs.LeftOut
	for i := range many {
		names = append(names, odd(fmt.Sprintf("b/%06d", i)))
	}
	s.LeaveOut(append(names, refused("lost"))...)
	c := start(t, t.TempDir(), map[string]*memufs.Store{"s": s}, testConfig())
	c.mount(t, "/", "mem://s", nil)
	got, err := c.told(t, &api.ListRequest{Path: []byte("/"), Recursive: true})
	if err != nil || len(got) != many+2 {
		t.Errorf("%d names, %v", len(got), err)
	}
	u, err := c.ns.Usage(t.Context(), &api.UsageRequest{Path: []byte("/"), WithLeftOut: true})
	if err != nil || u.GetFiles() != 1 || u.GetBytes() != 2 || u.GetLeftOutUnsupported() != many || u.GetLeftOutFailed() != 1 {
		t.Errorf("%d files, %d, %d, %v", u.GetFiles(), u.GetLeftOutUnsupported(), u.GetLeftOutFailed(), err)
	}
	if named := u.GetLeftOut(); len(named) != maxUnsupported+1 || string(named[maxUnsupported].GetPath()) != "/lost" {
		t.Errorf("%d are named", len(named))
	}
	_, err = c.ns.Usage(t.Context(), &api.UsageRequest{Path: []byte("/")})
	wantKind(t, "usage, not asked", err, errs.Permission)
}

// remembersNames is how many names the status has of one under-store mount.
const remembersNames = 16

// TestOmissions: the master remembers what was left out lately, and counts it.
func TestOmissions(t *testing.T) {
	t.Parallel()
	s := memufs.New(map[string]string{"a/1": "1"})
	s.LeaveOut(odd("a/x"), refused("lost"))
	c := start(t, t.TempDir(), map[string]*memufs.Store{"s": s}, testConfig())
	c.mount(t, "/m\xff", "mem://s", nil)
	remembered := func() (paths []string, more bool) {
		t.Helper()
		r, err := c.status.Status(t.Context(), &api.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range r.GetLeftOut() {
			more = more || m.GetMore()
			for _, o := range m.GetNames() {
				paths = append(paths, string(o.GetPath()))
			}
		}
		return paths, more
	}
	list := func(dir string, recursive bool) {
		t.Helper()
		if _, err := c.told(t, &api.ListRequest{Path: []byte("/m\xff" + dir), Recursive: recursive}); err != nil {
			t.Fatal(err)
		}
	}
	list("", true)
	if got, more := remembered(); more || cmp.Diff([]string{"/m\xff/lost", "/m\xff/a/x"}, got) != "" {
		t.Errorf("%q, %t", got, more)
	}
	reg := prometheus.NewRegistry()
	if err := metrics.Register(reg, c.m.metricSources); err != nil {
		t.Fatal(err)
	}
	families, err := reg.Gather()
	if err != nil || !strings.Contains(fmt.Sprint(families), `kind`) {
		t.Errorf("%v, %v", families, err)
	}
	counted := 0
	for _, f := range families {
		if f.GetName() == "millrace_master_left_out_total" {
			for _, m := range f.GetMetric() {
				counted += int(m.GetCounter().GetValue())
			}
		}
	}
	if counted != 2 {
		t.Errorf("%d are counted, want 2", counted)
	}

	s.LeaveOut(refused("lost")) // the odd one is gone
	list("", false)
	if got, _ := remembered(); len(got) != 2 {
		t.Errorf("a list of the children forgot what is below: %q", got)
	}
	list("/a", false)
	if got, _ := remembered(); cmp.Diff([]string{"/m\xff/lost"}, got) != "" {
		t.Errorf("after a list without it: %q", got)
	}
	var many []ufs.LeftOut
	for i := range remembersNames + 1 {
		many = append(many, odd(fmt.Sprintf("b%02d", i)))
	}
	s.LeaveOut(many...)
	list("", true)
	if got, more := remembered(); len(got) != remembersNames || !more || got[0] != "/m\xff/b16" {
		t.Errorf("of many: %q, %t", got, more)
	}
	s.LeaveOut()
	list("", true)
	if got, more := remembered(); len(got) != 0 || more {
		t.Errorf("when all is well: %q, %t", got, more)
	}
}

// The bounds of one message of a listing, and of the unsupported names in a usage.
const listBatch, maxUnsupported = 1000, 100
