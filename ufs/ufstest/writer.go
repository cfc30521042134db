package ufstest

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// RunWriter runs the suite of ufs.Writer, and that of ufs.Attributes if the store keeps
// them. Of the fixture it needs OpenWith, Put and Takes.
func RunWriter(t *testing.T, empty func(t *testing.T) Fixture) {
	t.Helper()
	for _, tc := range []struct {
		name string
		run  func(t *testing.T, f Fixture)
	}{
		{"Put", testPut},
		{"Conditions", testConditions},
		{"QuickCommits", testQuickCommits},
		{"OneWinner", testOneWinner},
		{"BodyFails", testBodyFails},
		{"UnderWay", testUnderWay},
		{"Refusals", testRefusals},
		{"OddNames", testWriteOddNames},
		{"Bandwidth", testWriteBandwidth},
		{"Probe", testProbe},
		{"Rename", testRename},
		{"RenameDir", testRenameDir},
		{"RenameEmptyDir", testRenameEmptyDir},
		{"Remove", testRemove},
		{"RemoveTree", testRemoveTree},
		{"Mkdir", testMkdir},
		{"Attributes", testAttributes},
		{"Copy", testCopy},
	} {
		t.Run(tc.name, func(t *testing.T) { tc.run(t, empty(t)) })
	}
}

// Writing is a store that a test writes. Its own methods fail the test on any error.
type Writing struct {
	ufs.Store
	ufs.Writer
}

// Writing opens the store with write=through and these options, until the test ends.
func (f Fixture) Writing(t *testing.T, options map[string]string) Writing {
	t.Helper()
	all := map[string]string{ufs.OptionWrite: ufs.WriteThrough}
	maps.Copy(all, options)
	s := f.OpenWith(t, all)
	t.Cleanup(func() { Must(t, s.Close()) })
	w, ok := ufs.As[ufs.Writer](s)
	if !ok {
		t.Fatalf("%T is no ufs.Writer", s)
	}
	return Writing{s, w}
}

// NewDraft returns a draft of path with an ID of its own.
func NewDraft(path string) ufs.Draft { return ufs.Draft{Path: path, ID: rand.Text()} }

// Must ends the test on an error.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Try puts a file, and returns the error.
func (w Writing) Try(ctx context.Context, path, over, data string) error {
	_, err := w.Put(ctx, NewDraft(path), over, strings.NewReader(data), int64(len(data)))
	return err
}

// Write puts a file.
func (w Writing) Write(t *testing.T, d ufs.Draft, over, data string) ufs.Info {
	t.Helper()
	info, err := w.Put(t.Context(), d, over, strings.NewReader(data), int64(len(data)))
	Must(t, err)
	return info
}

// Create puts a new file.
func (w Writing) Create(t *testing.T, path, data string) ufs.Info {
	t.Helper()
	return w.Write(t, NewDraft(path), ufs.Absent, data)
}

// Want checks that the file has the version that info describes, and these bytes.
func (w Writing) Want(t *testing.T, info ufs.Info, data string) {
	t.Helper()
	o := object(t, w, info.Path)
	if o.Tag != info.Tag || o.Length != info.Size || info.Size != int64(len(data)) || info.Type != ufs.File {
		t.Fatalf("Stat says %+v, want %+v with %d bytes", o, info, len(data))
	}
	if data == "" {
		return
	}
	r, err := w.Read(t.Context(), o, whole(o))
	Must(t, err)
	defer r.Close()
	if got, err := ReadAll(r, o.Length); err != nil || string(got) != data {
		t.Fatalf("%q holds %.40q (%v), want %.40q", info.Path, got, err, data)
	}
}

// WantNames checks the children of dir. Directories end in a slash.
func (w Writing) WantNames(t *testing.T, dir string, want ...string) {
	t.Helper()
	if got := paths(list(t.Context(), t, w, dir, ufs.ListOptions{Ordered: true})); !slices.Equal(got, want) {
		t.Fatalf("%q has %q, want %q", dir, got, want)
	}
}

// BodyFunc is the body of a file as a function.
type BodyFunc func(p []byte, offset int64) (int, error)

// ReadAt calls f.
func (f BodyFunc) ReadAt(p []byte, offset int64) (int, error) { return f(p, offset) }

// Text returns n bytes that are others for each seed and offset.
func Text(seed, n int) string { return string(content(seed, n)) }

func testPut(t *testing.T, f Fixture) {
	w := f.Writing(t, nil)
	zeros := string(make([]byte, 1<<20))
	for i, data := range []string{"", "x", Text(1, 256<<10), Text(2, 256<<10+1), Text(3, 3<<20+17), zeros + "x" + zeros} {
		dir := "new/" + strconv.Itoa(i)
		d := NewDraft(dir + "/file")
		info := w.Write(t, d, ufs.Absent, data)
		w.Want(t, info, data)
		if time.Since(info.MTime).Abs() > time.Hour {
			t.Errorf("the new file is of %v", info.MTime)
		}
		if listed := list(t.Context(), t, w, dir, ufs.ListOptions{}); len(listed) != 1 || listed[0].Tag != info.Tag {
			t.Errorf("List says %+v, Put %+v", listed, info)
		}
		Must(t, w.Abandon(t.Context(), d))
		if found, id, err := w.Current(t.Context(), d.Path); err != nil || found.Tag != info.Tag || id != d.ID {
			t.Errorf("Current = %+v, %q, %v; want %+v by %q", found, id, err, info, d.ID)
		}
	}
	Must(t, w.Abandon(t.Context(), NewDraft("no/such/file")))
	_, _, err := w.Current(t.Context(), "nothing")
	wantKind(t, "Current of nothing", err, errs.NotFound)
}

func testConditions(t *testing.T, f Fixture) {
	w, ctx := f.Writing(t, nil), t.Context()
	first := w.Create(t, "f", "one")
	wantKind(t, "a second new file", w.Try(ctx, "f", ufs.Absent, "bad"), errs.Stale)
	wantKind(t, "over a missing file", w.Try(ctx, "dir/gone", first.Tag, "bad"), errs.Stale)
	d := NewDraft("f")
	second := w.Write(t, d, first.Tag, "two")
	_, err := w.Put(ctx, d, first.Tag, bytes.NewReader([]byte("bad")), 3)
	wantKind(t, "over the version before", err, errs.Stale)
	w.Want(t, second, "two")

	f.Put(t, "f", []byte("theirs"))
	wantKind(t, "over what another program replaced", w.Try(ctx, "f", second.Tag, "bad"), errs.Stale)
	theirs, id, err := w.Current(ctx, "f")
	if err != nil || id != "" {
		t.Errorf("their file is of the draft %q (%v)", id, err)
	}
	w.Want(t, theirs, "theirs")
	w.WantNames(t, "", "f")
}

func testQuickCommits(t *testing.T, f Fixture) {
	w := f.Writing(t, nil)
	seen, d, over := map[string]bool{}, NewDraft("f"), ufs.Absent
	d.Attr.MTime = new(time.Unix(1e9, 0))
	for i := range 12 {
		info := w.Write(t, d, over, Text(i, 8))
		if seen[info.Tag] {
			t.Fatalf("commit %d has the tag of an earlier one, %s", i, info.Tag)
		}
		seen[info.Tag], over = true, info.Tag
		if i > 5 {
			Must(t, w.Remove(t.Context(), info, false))
			over = ufs.Absent
		}
	}
}

// testOneWinner has stores that share nothing make the same change at once.
func testOneWinner(t *testing.T, f Fixture) {
	stores := make([]Writing, 4)
	for i := range stores {
		stores[i] = f.Writing(t, nil)
	}
	// versitygw removes a directory with its last object, and fails a PUT into it at that moment.
	stores[0].Create(t, "stays", "x")
	over := map[string]string{}
	for round := range 8 {
		path := []string{"put", "renamed"}[round%2]
		data := func(i int) string { return Text(round*10+i, 100) }
		infos, failures := make([]ufs.Info, len(stores)), make([]error, len(stores))
		for i := 0; i < len(stores) && path != "put"; i++ {
			infos[i] = stores[i].Create(t, rand.Text(), data(i))
		}
		var all sync.WaitGroup
		for i, w := range stores {
			all.Go(func() {
				if path == "put" {
					infos[i], failures[i] = w.Put(t.Context(), NewDraft(path), over[path], bytes.NewReader([]byte(data(i))), 100)
				} else {
					infos[i], failures[i] = w.Rename(t.Context(), infos[i], NewDraft(path), over[path])
				}
			})
		}
		all.Wait()
		winner := slices.Index(failures, nil)
		for i, err := range failures {
			if winner < 0 || i != winner && !errors.Is(err, errs.Stale) {
				t.Fatalf("round %d: want one winner and the others stale, got %v", round, failures)
			}
		}
		stores[0].Want(t, infos[winner], data(winner))
		over[path] = infos[winner].Tag
	}
}

func testBodyFails(t *testing.T, f Fixture) {
	w := f.Writing(t, nil)
	old := w.Create(t, "dir/f", "old")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, tc := range []struct {
		want errs.Kind
		fail func() error
	}{
		{errs.Corrupt, func() error { return errs.Corrupt }},
		{errs.Invalid, func() error { return io.EOF }},
		{errs.Canceled, func() error { cancel(); return ctx.Err() }},
	} {
		_, err := w.Put(ctx, NewDraft(old.Path), old.Tag, BodyFunc(func(p []byte, offset int64) (int, error) {
			if offset >= 1<<20 {
				return 0, tc.fail()
			}
			return len(p), nil
		}), 3<<20)
		wantKind(t, "Put", err, tc.want)
		w.Want(t, old, "old")
	}
	Must(t, w.Remove(t.Context(), old, false))
	Must(t, w.Remove(t.Context(), stat(t, w, "dir"), false))
}

// Halfway starts a Put of 2 MiB and returns when it is in the middle of the body. finish
// lets it go on, and returns its error.
func (w Writing) Halfway(t *testing.T, d ufs.Draft, over string) (finish func() error) {
	t.Helper()
	there, goOn, done := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	pause := sync.OnceFunc(func() { close(there); <-goOn })
	go func() {
		_, err := w.Put(t.Context(), d, over, BodyFunc(func(p []byte, offset int64) (int, error) {
			if offset >= 1<<20 {
				pause()
			}
			return copy(p, bytes.Repeat([]byte("x"), len(p))), nil
		}), 2<<20)
		done <- err
	}()
	select {
	case <-there:
	case err := <-done:
		t.Fatalf("Put ended before the middle of its body: %v", err)
	}
	finish = sync.OnceValue(func() error { close(goOn); return <-done })
	t.Cleanup(func() { _ = finish() }) // if the test has failed before
	return finish
}

func testUnderWay(t *testing.T, f Fixture) {
	w := f.Writing(t, nil)
	old := w.Create(t, "f", "old")
	finish := w.Halfway(t, NewDraft("f"), old.Tag)
	if f.Locks { // one of the two is first
		second := make(chan error, 1)
		go func() { second <- w.Try(t.Context(), "f", old.Tag, "second") }()
		if a, b := finish(), <-second; (a == nil) == (b == nil) || !errors.Is(errors.Join(a, b), errs.Stale) {
			t.Errorf("want one winner and the other stale, got %v and %v", a, b)
		}
		return
	}
	w.Want(t, old, "old")
	w.WantNames(t, "", "f")
	if all := list(t.Context(), t, w, "", ufs.ListOptions{Recursive: true}); len(all) != 1 {
		t.Errorf("a recursive list has %q", paths(all))
	}
	faster := w.Write(t, NewDraft("f"), old.Tag, "faster")
	wantKind(t, "the Put that was overtaken", finish(), errs.Stale)
	w.Want(t, faster, "faster")
}

func testRefusals(t *testing.T, f Fixture) {
	w, ctx := f.Writing(t, nil), t.Context()
	file := w.Create(t, "f", "kept")
	refused := func(w Writing, path string, want errs.Kind) {
		named := file
		named.Path = path
		wantKind(t, "Put "+path, w.Try(ctx, path, ufs.Absent, "x"), want)
		wantKind(t, "Remove "+path, w.Remove(ctx, named, false), want)
		wantKind(t, "Abandon "+path, w.Abandon(ctx, NewDraft(path)), want)
		_, err := w.Rename(ctx, file, NewDraft(path), ufs.Absent)
		wantKind(t, "Rename to "+path, err, want)
		_, err = w.Rename(ctx, named, NewDraft("g"), ufs.Absent)
		wantKind(t, "Rename "+path, err, want)
		if path == "" {
			want = errs.Exists
		}
		_, err = w.Mkdir(ctx, path, attr.Change{})
		wantKind(t, "Mkdir "+path, err, want)
	}
	for _, path := range []string{"", "../x", "a//b", "a/./b", "a/", "a\x00b", ufs.TempPrefix + "x", ufs.TempPrefix + "x/y"} {
		refused(w, path, errs.Invalid)
	}
	readOnly := f.Writing(t, map[string]string{ufs.OptionWrite: ufs.WriteNever})
	refused(readOnly, "f", errs.ReadOnly)
	_, err := readOnly.Probe(ctx)
	wantKind(t, "Probe", err, errs.ReadOnly)
	if a, ok := ufs.As[ufs.Attributes](readOnly.Store); ok {
		_, err := a.SetAttr(ctx, "f", attr.Change{Mode: new(uint32(0))})
		wantKind(t, "SetAttr", err, errs.ReadOnly)
		_, err = a.Symlink(ctx, "link", "f", attr.Change{})
		wantKind(t, "Symlink", err, errs.ReadOnly)
	}
	if a := stat(t, readOnly, "f").Attr; (a == nil) != (file.Attr == nil) || a != nil && a.Mode != file.Attr.Mode {
		t.Errorf("a read-only store tells the attributes %+v, want %+v", a, file.Attr)
	}
	w.Want(t, file, "kept")
	w.WantNames(t, "", "f")
}

func testWriteOddNames(t *testing.T, f Fixture) {
	w := f.Writing(t, nil)
	for _, name := range []string{"a b", "a+b", "100%", "%41", "a?b#c&d=e", "line\nbreak", "ü日本", `a\"b`, "a:b"} {
		if f.Takes != nil && !f.Takes(name) {
			wantKind(t, name, w.Try(t.Context(), name, ufs.Absent, name), errs.Invalid)
			continue
		}
		moved, err := w.Rename(t.Context(), w.Create(t, name+"/"+name, name), NewDraft(name+"2"), ufs.Absent)
		Must(t, err)
		w.Want(t, moved, name)
		Must(t, w.Remove(t.Context(), moved, false))
		Must(t, w.Remove(t.Context(), stat(t, w, name), false))
	}
	w.WantNames(t, "")
}

func testWriteBandwidth(t *testing.T, f Fixture) {
	w := f.Writing(t, map[string]string{ufs.OptionMaxBandwidth: "1MiB"})
	data, begun := Text(1, 512<<10), time.Now()
	info := w.Create(t, "f", data)
	if took := time.Since(begun); took < 370*time.Millisecond { // an eighth of a second's bytes pass at once
		t.Errorf("512 KiB took %v at 1 MiB/s", took)
	}
	f.Writing(t, nil).Want(t, info, data)
}

func testProbe(t *testing.T, f Fixture) {
	w := f.Writing(t, nil)
	if warnings, err := w.Probe(t.Context()); err != nil || len(warnings) != min(len(f.Warning), 1) || !strings.Contains(strings.Join(warnings, ""), f.Warning) {
		t.Errorf("Probe = %q, %v", warnings, err)
	}
	w.WantNames(t, "")
}
