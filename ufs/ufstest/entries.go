package ufstest

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

func testRename(t *testing.T, f Fixture) {
	w, ctx := f.Writing(t, nil), t.Context()
	outdated := w.Create(t, "a/from", "outdated")
	from, taken := w.Write(t, NewDraft("a/from"), outdated.Tag, "moved"), w.Create(t, "taken", "")
	_, err := w.Rename(ctx, outdated, NewDraft("free"), ufs.Absent)
	wantKind(t, "an outdated source", err, errs.Stale)
	for _, tc := range [][2]string{{"taken", ufs.Absent}, {"taken", outdated.Tag}, {"free", outdated.Tag}} {
		_, err = w.Rename(ctx, from, NewDraft(tc[0]), tc[1])
		wantKind(t, "to "+tc[0]+" over "+tc[1], err, errs.Stale)
	}
	_, err = w.Rename(ctx, from, NewDraft(from.Path), from.Tag)
	Must(t, err)
	w.Want(t, from, "moved")

	empty, err := w.Rename(ctx, taken, NewDraft("b/c/to"), ufs.Absent)
	Must(t, err)
	w.Want(t, empty, "")
	to := NewDraft(empty.Path)
	moved, err := w.Rename(ctx, from, to, empty.Tag)
	Must(t, err)
	w.Want(t, moved, "moved")
	if _, id, err := w.Current(ctx, to.Path); err != nil || id != to.ID {
		t.Errorf("the renamed file is of the draft %q (%v), want %q", id, err, to.ID)
	}
	_, err = w.Rename(ctx, from, NewDraft("d/free"), ufs.Absent)
	wantKind(t, "a source that is gone", err, errs.NotFound)
	w.WantNames(t, "", "a/", "b/")
	w.WantNames(t, "a")
}

func testRenameDir(t *testing.T, f Fixture) {
	w, ctx := f.Writing(t, nil), t.Context()
	w.Create(t, "from/f", "x")
	file, dir := w.Create(t, "full/f", "y"), stat(t, w, "from")
	_, err := w.Mkdir(ctx, "empty", attr.Change{})
	Must(t, err)
	if _, objects := ufs.As[ufs.Uploader](w.Store); objects {
		_, err = w.Rename(ctx, dir, NewDraft("to"), ufs.Absent)
		wantKind(t, "a prefix", err, errs.CrossStore)
		return
	}
	for _, tc := range []struct {
		from     ufs.Info
		to, over string
		want     errs.Kind
	}{
		{dir, "empty", ufs.Absent, errs.Stale},
		{dir, "full", "any", errs.NotEmpty},
		{dir, "from/sub/x", ufs.Absent, errs.Invalid},
		{dir, file.Path, file.Tag, errs.NotDir},
		{file, "empty", "any", errs.IsDir},
	} {
		_, err = w.Rename(ctx, tc.from, NewDraft(tc.to), tc.over)
		wantKind(t, tc.from.Path+" to "+tc.to, err, tc.want)
	}
	wantKind(t, "Put of a directory", w.Try(ctx, "empty", ufs.Absent, "x"), errs.IsDir)
	wantKind(t, "Put below a file", w.Try(ctx, "full/f/x", ufs.Absent, "x"), errs.NotDir)
	dir, err = w.Rename(ctx, dir, NewDraft("empty"), "any")
	Must(t, err)
	_, err = w.Rename(ctx, dir, NewDraft("to"), ufs.Absent)
	Must(t, err)
	w.WantNames(t, "", "full/", "to/")
	w.WantNames(t, "to", "to/f")
}

func testRemove(t *testing.T, f Fixture) {
	w, ctx := f.Writing(t, nil), t.Context()
	outdated := w.Create(t, "a/b/f", "one")
	file := w.Write(t, NewDraft("a/b/f"), outdated.Tag, "two")
	wantKind(t, "an outdated file", w.Remove(ctx, outdated, true), errs.Stale)
	wantKind(t, "a directory with a file", w.Remove(ctx, stat(t, w, "a/b"), true), errs.NotEmpty)
	w.Want(t, file, "two")
	Must(t, w.Remove(ctx, file, false))
	w.WantNames(t, "a/b")
	wantKind(t, "a directory with a directory", w.Remove(ctx, stat(t, w, "a"), false), errs.NotEmpty)
	dir := stat(t, w, "a/b")
	Must(t, w.Remove(ctx, dir, false))
	wantKind(t, "a directory that is gone", w.Remove(ctx, dir, false), errs.NotFound)
	if err := w.Remove(ctx, file, false); err != nil && !errors.Is(err, f.gone()) {
		t.Errorf("a file that is gone: %v", err)
	}
	w.WantNames(t, "a")
}

func testRenameEmptyDir(t *testing.T, f Fixture) {
	w, ctx := f.Writing(t, nil), t.Context()
	file := w.Create(t, "full/f", "x")
	for _, dir := range []string{"above/from", "empty"} {
		_, err := w.Mkdir(ctx, dir, attr.Change{})
		Must(t, err)
	}
	dir := stat(t, w, "above/from")
	for _, tc := range []struct {
		to, over string
		want     errs.Kind
	}{{"empty", ufs.Absent, errs.Stale}, {"full", "any", errs.NotEmpty}, {file.Path, file.Tag, errs.NotDir}} {
		_, err := w.Rename(ctx, dir, NewDraft(tc.to), tc.over)
		wantKind(t, "to "+tc.to, err, tc.want)
	}
	moved, err := w.Rename(ctx, dir, NewDraft("empty"), "any")
	Must(t, err)
	_, err = w.Rename(ctx, moved, NewDraft("to"), ufs.Absent)
	Must(t, err)
	_, err = w.Rename(ctx, dir, NewDraft("again"), ufs.Absent)
	wantKind(t, "a directory that is gone", err, errs.NotFound)
	w.WantNames(t, "", "above/", "full/", "to/")
	w.WantNames(t, "above")
	w.WantNames(t, "to")
}

// testRemoveTree removes a tree from the bottom up, in batches if the store has them.
func testRemoveTree(t *testing.T, f Fixture) {
	w, ctx := f.Writing(t, nil), t.Context()
	w.Create(t, "stays", "x")
	var files []ufs.Info
	var objects []ufs.Object
	for _, name := range []string{"f", "a b+%41", "a&b", "ü"} {
		info := w.Create(t, "a/b/"+name, name)
		files, objects = append(files, info), append(objects, ufs.Object{Path: info.Path, Tag: info.Tag})
	}
	if batches, ok := ufs.As[ufs.BatchRemover](w.Store); ok {
		_, err := batches.RemoveFiles(ctx, "a", objects)
		wantKind(t, "files of another directory", err, errs.Invalid)
		if removed, err := batches.RemoveFiles(ctx, "a/b", objects); err != nil || len(removed) != len(objects) || slices.Contains(removed, false) {
			t.Fatalf("RemoveFiles = %v, %v", removed, err)
		}
		files = nil
	}
	for _, file := range files {
		Must(t, w.Remove(ctx, file, false))
	}
	for _, dir := range []string{"a/b", "a"} {
		w.WantNames(t, dir)
		Must(t, w.Remove(ctx, stat(t, w, dir), false))
		_, err := w.Stat(ctx, dir)
		wantKind(t, "the removed "+dir, err, errs.NotFound)
	}
	w.WantNames(t, "", "stays")
}

func testMkdir(t *testing.T, f Fixture) {
	w := f.Writing(t, nil)
	w.Create(t, "file", "x")
	if info, err := w.Mkdir(t.Context(), "a/b", attr.Change{}); err != nil || info.Type != ufs.Dir || info.Path != "a/b" {
		t.Fatalf("Mkdir = %+v, %v", info, err)
	}
	for _, path := range []string{"a", "a/b", "file"} {
		_, err := w.Mkdir(t.Context(), path, attr.Change{})
		wantKind(t, "Mkdir "+path, err, errs.Exists)
	}
	w.WantNames(t, "a", "a/b/")
	w.WantNames(t, "a/b")
}

func testAttributes(t *testing.T, f Fixture) {
	w, ctx := f.Writing(t, nil), t.Context()
	then, d := time.Unix(1e9, 123e6), NewDraft("f")
	d.Attr = attr.Change{Mode: new(uint32(0o6750)), MTime: &then, Xattrs: map[string][]byte{"user.a": {0, 255}, "user.empty": {}}}
	info := w.Write(t, d, ufs.Absent, "one")
	a, keeps := ufs.As[ufs.Attributes](w.Store)
	if keeps != (info.Attr != nil) {
		t.Fatalf("the store keeps attributes: %v; the file has %+v", keeps, info.Attr)
	}
	if !keeps {
		return
	}
	want := func(info ufs.Info, mode uint32, old bool, xattrs map[string][]byte) {
		t.Helper()
		for _, seen := range append(list(ctx, t, w, "", ufs.ListOptions{Prefix: info.Path}), info, stat(t, w, info.Path)) {
			if seen.Attr.Mode != mode || seen.MTime.Equal(then) != old || seen.Tag != info.Tag {
				t.Errorf("got %+v with mode %o; want mode %o, the old time: %v", seen, seen.Attr.Mode, mode, old)
			}
		}
		got, err := a.Xattrs(ctx, info.Path)
		if diff := cmp.Diff(xattrs, got); err != nil || diff != "" {
			t.Errorf("extended attributes: %v\n%s", err, diff)
		}
	}
	want(info, 0o750, true, d.Attr.Xattrs)
	readOnly := f.Writing(t, map[string]string{ufs.OptionWrite: ufs.WriteNever})
	for _, got := range append(list(ctx, t, readOnly, "", ufs.ListOptions{Recursive: true}), stat(t, readOnly, "f")) {
		if got.Attr.Mode != 0o750 || got.Attr.UID != info.Attr.UID {
			t.Errorf("read-only, it has %+v", got.Attr)
		}
	}
	want(w.Write(t, NewDraft("f"), info.Tag, "two"), 0o750, false, d.Attr.Xattrs)
	info, err := a.SetAttr(ctx, "f", attr.Change{
		Mode: new(uint32(0o4600)), MTime: &then, Xattrs: map[string][]byte{"user.a": {1}, "user.empty": nil, "user.none": nil},
	})
	Must(t, err)
	want(info, 0o600, true, map[string][]byte{"user.a": {1}})
	w.Want(t, info, "two")

	info, err = w.Mkdir(ctx, "dir", attr.Change{Mode: new(uint32(0o1777)), MTime: &then})
	Must(t, err)
	want(info, 0o1777, true, map[string][]byte{})
	_, err = a.SetAttr(ctx, "", attr.Change{MTime: &then})
	Must(t, err)
	_, err = a.SetAttr(ctx, "f", attr.Change{Xattrs: map[string][]byte{"trusted.a": {1}}})
	wantKind(t, "an attribute of the system", err, errs.Unsupported)
	_, err = a.SetAttr(ctx, "nothing", attr.Change{MTime: &then})
	wantKind(t, "SetAttr of nothing", err, errs.NotFound)
}

func testCopy(t *testing.T, f Fixture) {
	w, ctx := f.Writing(t, nil), t.Context()
	c, ok := ufs.As[ufs.Copier](w.Store)
	if !ok {
		t.Fatalf("%T is no ufs.Copier", w.Store)
	}
	_, fileSystem := ufs.As[ufs.Attributes](w.Store)
	for name, data := range map[string]string{"empty": "", "small": "one", "large": Text(1, 300<<10)} {
		first := NewDraft(name)
		first.Attr.Mode = new(uint32(0o444))
		old := w.Write(t, first, ufs.Absent, data)
		from := ufs.Object{Path: name, Tag: old.Tag, Length: old.Size}
		info, err := c.Copy(ctx, from, NewDraft(name+".copy"), ufs.Absent)
		if fileSystem {
			wantKind(t, "a copy in a file system", err, errs.Unsupported)
		} else {
			Must(t, err)
			w.Want(t, info, data)
			_, err = c.Copy(ctx, from, NewDraft(info.Path), ufs.Absent)
			wantKind(t, "a copy to a name that is taken", err, errs.Stale)
		}

		then, d := time.Unix(1e9, 0), NewDraft(name)
		d.Attr = attr.Change{MTime: &then, Xattrs: map[string][]byte{"user.a": {1}}}
		info, err = c.Copy(ctx, from, d, old.Tag)
		Must(t, err)
		w.Want(t, info, data)
		if _, id, err := w.Current(ctx, name); err != nil || id != d.ID || fileSystem && (!info.MTime.Equal(then) || info.Attr.Mode != 0o444) {
			t.Errorf("a copy onto itself is %+v by %q (%v), want one by %q", info, id, err, d.ID)
		}

		later := w.Write(t, NewDraft(name), info.Tag, "later")
		from.Tag = info.Tag
		_, err = c.Copy(ctx, from, NewDraft(name), info.Tag)
		wantKind(t, "a copy of a version that is gone", err, errs.Stale)
		w.Want(t, later, "later")
	}
}
