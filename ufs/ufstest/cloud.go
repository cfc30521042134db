package ufstest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/ufs"
)

// Cloud is a kind of object store, and a bucket of it.
type Cloud struct {
	*testenv.Cloud

	Opener ufs.Opener
	// Tune gives a store pages of so many entries, and no pauses between attempts unless the bucket is real.
	Tune  func(s ufs.Store, pageSize int)
	Takes func(path string) bool
	// Links returns the objects that the cloud's other tools store for a symbolic link.
	Links func(target string) []Marked
}

// Marked is an object with metadata.
type Marked struct{ Data, Name, Value string }

const cloudPageSize = 10

// Fixture returns an empty prefix, which is filled through a store of its own, and emptied after the test.
func (c Cloud) Fixture(t *testing.T) Fixture {
	t.Helper()
	for _, variable := range c.Env {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	uri := c.NewURI()
	open := func(t testing.TB, observer ufs.Observer, more map[string]string) ufs.Store {
		t.Helper()
		options := make(map[string]string)
		maps.Copy(options, c.Options)
		maps.Copy(options, more)
		s, err := c.Opener(t.Context(), ufs.Config{URI: uri, Options: options, Observer: observer})
		if err != nil {
			t.Fatal(err)
		}
		c.Tune(s, cloudPageSize)
		return s
	}
	f := Fixture{
		PageSize: cloudPageSize, Takes: c.Takes,
		Open:     func(t testing.TB, observer ufs.Observer) ufs.Store { t.Helper(); return open(t, observer, nil) },
		OpenWith: func(t testing.TB, more map[string]string) ufs.Store { t.Helper(); return open(t, nil, more) },
	}
	w := f.Writing(t, nil)
	if c.Emulator == nil {
		t.Cleanup(func() { Must(t, w.empty(context.WithoutCancel(t.Context()), "")) })
	}
	w.fills(&f)
	return f
}

func (w Writing) empty(ctx context.Context, dir string) error {
	for info, err := range w.List(ctx, dir, ufs.ListOptions{}) {
		if err == nil && info.Type == ufs.Dir {
			err = w.empty(ctx, info.Path)
		}
		if err == nil {
			err = w.Remove(ctx, info, true)
		}
		if err != nil && !errors.Is(err, errs.NotFound) {
			return err
		}
	}
	return nil
}

func (w Writing) fills(f *Fixture) {
	must := func(t testing.TB, err error) {
		t.Helper()
		if err != nil {
			t.Error(err)
		}
	}
	put := func(ctx context.Context, path string, data []byte) error {
		old, _, _ := w.Current(ctx, path) // Put tells what is wrong
		_, err := w.Put(ctx, ufs.Draft{Path: path}, old.Tag, bytes.NewReader(data), int64(len(data)))
		return err
	}
	f.Put = func(t testing.TB, path string, data []byte) { t.Helper(); must(t, put(t.Context(), path, data)) }
	f.PutMany = func(t testing.TB, n int, object func(int) (string, []byte)) {
		t.Helper()
		var all errgroup.Group
		all.SetLimit(8)
		for i := range n {
			all.Go(func() error {
				path, data := object(i)
				return put(t.Context(), path, data)
			})
		}
		must(t, all.Wait())
	}
	f.Delete = func(t testing.TB, path string) {
		t.Helper()
		info, _, err := w.Current(t.Context(), path)
		must(t, errors.Join(err, w.Remove(t.Context(), info, true)))
	}
	f.Mkdir = func(t testing.TB, path string) {
		t.Helper()
		_, err := w.Mkdir(t.Context(), path, attr.Change{})
		must(t, err)
	}
}

// Run runs all suites. Those with faults need an emulator.
func (c Cloud) Run(t *testing.T) {
	t.Helper()
	t.Run("Store", func(t *testing.T) {
		testmode.Long(t)
		Run(t, c.Fixture)
		RunWriter(t, c.Fixture)
	})
	t.Run("Parts", func(t *testing.T) { testParts(t, c.Fixture(t).Writing(t, nil)) })
	t.Run("Properties", func(t *testing.T) { testProperties(t, c.Fixture(t).Writing(t, nil)) })
	t.Run("Links", c.testLinks)
	t.Run("Order", c.testOrder)
	if c.Emulator == nil {
		return
	}
	for name, fault := range map[string]testenv.Interceptor{"Throttled": throttle, "AnswerLost": loseAnswer, "RequestLost": loseRequest} {
		t.Run(name, func(t *testing.T) {
			testmode.Long(t)
			c.testFaults(t, fault)
		})
	}
	t.Run("NotTheCloud", c.testNotTheCloud)
}

// upload sends parts in reverse order.
func (w Writing) upload(t *testing.T, d ufs.Draft, parts ...string) (ufs.Uploader, ufs.Upload, []string) {
	t.Helper()
	uploader, _ := ufs.As[ufs.Uploader](w.Store)
	u, err := uploader.Begin(t.Context(), d)
	Must(t, err)
	receipts := make([]string, len(parts))
	for i := len(parts) - 1; i >= 0; i-- {
		receipts[i], err = uploader.PutPart(t.Context(), u, i+1, strings.NewReader(parts[i]), int64(len(parts[i])))
		Must(t, err)
	}
	return uploader, u, receipts
}

func testParts(t *testing.T, w Writing) {
	parts := make([]string, 70)
	for i := range parts {
		parts[i] = Text(i, 100)
	}
	data := strings.Join(parts, "")
	uploader, u, receipts := w.upload(t, NewDraft("f"), parts...)
	w.WantNames(t, "")
	var info ufs.Info
	for range 2 { // a completion may be repeated
		var err error
		info, err = uploader.Complete(t.Context(), u, ufs.Absent, receipts, int64(len(data)))
		Must(t, err)
		w.Want(t, info, data)
	}

	_, u, receipts = w.upload(t, NewDraft("f"), "late")
	newer := w.Write(t, NewDraft("f"), info.Tag, data)
	if _, err := uploader.Complete(t.Context(), u, info.Tag, receipts, 4); !errors.Is(err, errs.Stale) && !errors.Is(err, ufs.ErrUploadLost) {
		t.Errorf("a completion over a replaced version: %v", err)
	}
	Must(t, uploader.Abort(t.Context(), u))
	w.Want(t, newer, data)

	_, u, receipts = w.upload(t, NewDraft("f"), "head")
	receipt, err := uploader.CopyPart(t.Context(), u, 2, ufs.Object{Path: "f", Tag: newer.Tag, Length: newer.Size}, block.Extent{Offset: 7, Length: 300})
	if !errors.Is(err, errs.Unsupported) {
		Must(t, err)
		info, err = uploader.Complete(t.Context(), u, newer.Tag, append(receipts, receipt), 304)
		Must(t, err)
		w.Want(t, info, "head"+data[7:307])
	}
	Must(t, uploader.Abort(t.Context(), u))
}

// Properties outlast an amendment in parts and a rename, and an object that is stored compressed is read so.
func testProperties(t *testing.T, w Writing) {
	d := NewDraft("a")
	d.Headers = map[string]string{
		"content-type": "text/csv", "content-encoding": "gzip", "cache-control": "max-age=7",
		"x-amz-meta-a-b": "1", "x-amz-meta-a_b": "2", "x-amz-meta-a_x2d_b": "3", "x-amz-meta-9": "4",
	}
	const gzipped = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x02\x03\x4b\x4c\x24\x1c\x00\x00\x25\x8a\x5b\xc9\x28\x00\x00\x00"
	info := w.Write(t, d, ufs.Absent, gzipped)
	w.Want(t, info, gzipped)
	amended := NewDraft("a")
	amended.Amends = true
	uploader, u, receipts := w.upload(t, amended, gzipped, gzipped)
	info, err := uploader.Complete(t.Context(), u, info.Tag, receipts, 2*int64(len(gzipped)))
	Must(t, err)
	info, err = w.Rename(t.Context(), info, NewDraft("b"), ufs.Absent)
	Must(t, err)
	obj := ufs.Object{Path: "b", Tag: info.Tag, Length: info.Size}
	body, err := w.Read(t.Context(), obj, block.Extent{Offset: 3, Length: 5})
	Must(t, err)
	if got, err := io.ReadAll(body); errors.Join(err, body.Close()) != nil || string(got) != gzipped[3:8] {
		t.Errorf("a range is %q, %v", got, err)
	}
	describer, _ := ufs.As[ufs.Describer](w.Store)
	m, err := describer.Describe(t.Context(), obj)
	Must(t, err)
	if got := maps.Collect(m.Headers()); !maps.Equal(got, d.Headers) {
		t.Errorf("the properties are %v, want %v", got, d.Headers)
	}
}

// The links of other tools are known from a listing and from a lookup, also after a rename.
func (c Cloud) testLinks(t *testing.T) {
	const target = "../blobs/3f9a"
	w := c.Fixture(t).Writing(t, nil)
	want := map[string]string{w.Create(t, "plain", target).Path: ""}
	for _, link := range c.Links(target) {
		d := NewDraft("new")
		d.Headers = map[string]string{"x-amz-meta-" + link.Name: link.Value}
		info, err := w.Rename(t.Context(), w.Write(t, d, ufs.Absent, link.Data), NewDraft(link.Name), ufs.Absent)
		Must(t, err)
		want[info.Path] = target
	}
	listed, found := make(map[string]string), make(map[string]string)
	for info, err := range w.List(t.Context(), "", ufs.ListOptions{}) {
		Must(t, err)
		one, err := w.Stat(t.Context(), info.Path)
		Must(t, err)
		listed[info.Path], found[info.Path] = info.Link, one.Link
	}
	if !maps.Equal(listed, want) || !maps.Equal(found, want) {
		t.Errorf("the links are listed as %v and found as %v, want %v", listed, found, want)
	}
}

// Names whose order in UTF-16 is another one come in byte order, across pages and from any start.
func (c Cloud) testOrder(t *testing.T) {
	f := c.Fixture(t)
	var names []string
	for _, first := range []string{"a", "Ａ", "😀"} {
		for _, rest := range []string{"", "1", "（1）", "（2）", "🙂", "🙃1"} {
			names = append(names, first+rest)
		}
	}
	f.PutMany(t, len(names), func(i int) (string, []byte) { return names[i], []byte("x") })
	w := f.Writing(t, nil)
	for i, after := range append([]string{""}, names...) {
		var got []string
		for info, err := range w.List(t.Context(), "", ufs.ListOptions{Recursive: true, After: after}) {
			Must(t, err)
			got = append(got, info.Path)
		}
		if !slices.Equal(got, names[i:]) {
			t.Errorf("after %q come %q", after, got)
		}
	}
}

func throttle(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
	w.WriteHeader(http.StatusTooManyRequests)
}

func loseRequest(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) }

func loseAnswer(_ http.ResponseWriter, r *http.Request, server http.Handler) {
	server.ServeHTTP(httptest.NewRecorder(), r)
	panic(http.ErrAbortHandler)
}

// testFaults has one request of some changes fail, for each of their requests in turn.
func (c Cloud) testFaults(t *testing.T, fault testenv.Interceptor) {
	defer c.Intercept(nil)
	var requests atomic.Int64
	for failing := int64(1); failing == 1 || failing <= requests.Load(); failing++ {
		w := c.Fixture(t).Writing(t, nil)
		requests.Store(0)
		c.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
			if requests.Add(1) == failing {
				fault(w, r, server)
			} else {
				server.ServeHTTP(w, r)
			}
		})
		info := w.Create(t, "d/a", "first")
		uploader, u, receipts := w.upload(t, NewDraft("d/a"), "second")
		info, err := uploader.Complete(t.Context(), u, info.Tag, receipts, 6)
		Must(t, err)
		info, err = w.Rename(t.Context(), info, NewDraft("b"), ufs.Absent)
		Must(t, err)
		c.Intercept(nil)
		w.Want(t, info, "second")
		w.WantNames(t, "d")
	}
}

// What a proxy or a portal says makes no file look deleted, and no directory empty.
func (c Cloud) testNotTheCloud(t *testing.T) {
	w := c.Fixture(t).Writing(t, nil)
	info := w.Create(t, "f", "data")
	defer c.Intercept(nil)
	for _, status := range []int{http.StatusOK, http.StatusNotFound} {
		c.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, "<html>Please log in</html>")
		})
		_, stat := w.Stat(t.Context(), "f")
		_, read := w.Read(t.Context(), ufs.Object{Path: "f", Tag: info.Tag, Length: 4}, block.Extent{Length: 4})
		var list error
		for _, list = range w.List(t.Context(), "", ufs.ListOptions{}) { //nolint:revive // its last error counts
		}
		for call, err := range map[string]error{"stat": stat, "read": read, "list": list} {
			if errs.KindOf(err) != errs.Unavailable {
				t.Errorf("%s with status %d: %v", call, status, err)
			}
		}
	}
}
