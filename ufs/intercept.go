package ufs

import (
	"context"
	"io"

	"millrace/block"
	"millrace/internal/attr"
)

// Call is a call of a Writer, an Uploader, a Copier, a BatchRemover or Attributes.
type Call struct {
	Method string // its name in Go, such as "PutPart"
	Path   string // of a rename, the new one
	// Body is that of Put and PutPart, and else nil. An Interceptor may replace it.
	Body io.ReaderAt
}

// Interceptor wraps a call, which it makes by calling do.
type Interceptor func(ctx context.Context, c *Call, do func() error) error

// Intercept is for the As method of a store that wraps next. If target points to a Writer, an
// Uploader, a Copier, a BatchRemover or Attributes that next offers, it is set to one whose calls
// go through around.
func Intercept(next Store, target any, around Interceptor) bool {
	switch target := target.(type) {
	case *Writer:
		if found, ok := As[Writer](next); ok {
			*target = interceptedWriter{found, around}
			return true
		}
	case *Uploader:
		if found, ok := As[Uploader](next); ok {
			*target = interceptedUploader{found, around}
			return true
		}
	case *Copier:
		if found, ok := As[Copier](next); ok {
			*target = interceptedCopier{found, around}
			return true
		}
	case *BatchRemover:
		if found, ok := As[BatchRemover](next); ok {
			*target = interceptedBatchRemover{found, around}
			return true
		}
	case *Attributes:
		if found, ok := As[Attributes](next); ok {
			*target = interceptedAttributes{found, around}
			return true
		}
	}
	return false
}

func callThrough[T any](ctx context.Context, around Interceptor, c *Call, do func() (T, error)) (T, error) {
	var result, none T
	if err := around(ctx, c, func() (err error) { result, err = do(); return err }); err != nil {
		return none, err
	}
	return result, nil
}

type interceptedWriter struct {
	next   Writer
	around Interceptor
}

// Put implements Writer.
func (i interceptedWriter) Put(ctx context.Context, d Draft, over string, body io.ReaderAt, size int64) (Info, error) {
	c := &Call{Method: "Put", Path: d.Path, Body: body}
	return callThrough(ctx, i.around, c, func() (Info, error) { return i.next.Put(ctx, d, over, c.Body, size) })
}

// Current implements Writer.
func (i interceptedWriter) Current(ctx context.Context, path string) (info Info, draftID string, err error) {
	err = i.around(ctx, &Call{Method: "Current", Path: path}, func() (err error) {
		info, draftID, err = i.next.Current(ctx, path)
		return err
	})
	return info, draftID, err
}

// Abandon implements Writer.
func (i interceptedWriter) Abandon(ctx context.Context, d Draft) error {
	return i.around(ctx, &Call{Method: "Abandon", Path: d.Path}, func() error { return i.next.Abandon(ctx, d) })
}

// Rename implements Writer.
func (i interceptedWriter) Rename(ctx context.Context, from Info, to Draft, over string) (Info, error) {
	return callThrough(ctx, i.around, &Call{Method: "Rename", Path: to.Path}, func() (Info, error) { return i.next.Rename(ctx, from, to, over) })
}

// Remove implements Writer.
func (i interceptedWriter) Remove(ctx context.Context, what Info, prune bool) error {
	return i.around(ctx, &Call{Method: "Remove", Path: what.Path}, func() error { return i.next.Remove(ctx, what, prune) })
}

// Mkdir implements Writer.
func (i interceptedWriter) Mkdir(ctx context.Context, path string, a attr.Change) (Info, error) {
	return callThrough(ctx, i.around, &Call{Method: "Mkdir", Path: path}, func() (Info, error) { return i.next.Mkdir(ctx, path, a) })
}

// Probe implements Writer.
func (i interceptedWriter) Probe(ctx context.Context) ([]string, error) {
	return callThrough(ctx, i.around, &Call{Method: "Probe"}, func() ([]string, error) { return i.next.Probe(ctx) })
}

type interceptedUploader struct {
	next   Uploader
	around Interceptor
}

// Begin implements Uploader.
func (i interceptedUploader) Begin(ctx context.Context, d Draft) (Upload, error) {
	return callThrough(ctx, i.around, &Call{Method: "Begin", Path: d.Path}, func() (Upload, error) { return i.next.Begin(ctx, d) })
}

// PutPart implements Uploader.
func (i interceptedUploader) PutPart(ctx context.Context, u Upload, number int, body io.ReaderAt, size int64) (string, error) {
	c := &Call{Method: "PutPart", Path: u.Draft.Path, Body: body}
	return callThrough(ctx, i.around, c, func() (string, error) { return i.next.PutPart(ctx, u, number, c.Body, size) })
}

// CopyPart implements Uploader.
func (i interceptedUploader) CopyPart(ctx context.Context, u Upload, number int, from Object, e block.Extent) (string, error) {
	return callThrough(ctx, i.around, &Call{Method: "CopyPart", Path: u.Draft.Path}, func() (string, error) { return i.next.CopyPart(ctx, u, number, from, e) })
}

// Complete implements Uploader.
func (i interceptedUploader) Complete(ctx context.Context, u Upload, over string, receipts []string, size int64) (Info, error) {
	return callThrough(ctx, i.around, &Call{Method: "Complete", Path: u.Draft.Path}, func() (Info, error) { return i.next.Complete(ctx, u, over, receipts, size) })
}

// Abort implements Uploader.
func (i interceptedUploader) Abort(ctx context.Context, u Upload) error {
	return i.around(ctx, &Call{Method: "Abort", Path: u.Draft.Path}, func() error { return i.next.Abort(ctx, u) })
}

// Sweep implements Uploader.
func (i interceptedUploader) Sweep(ctx context.Context) (int, error) {
	return callThrough(ctx, i.around, &Call{Method: "Sweep"}, func() (int, error) { return i.next.Sweep(ctx) })
}

type interceptedCopier struct {
	next   Copier
	around Interceptor
}

// Copy implements Copier.
func (i interceptedCopier) Copy(ctx context.Context, from Object, to Draft, over string) (Info, error) {
	return callThrough(ctx, i.around, &Call{Method: "Copy", Path: to.Path}, func() (Info, error) { return i.next.Copy(ctx, from, to, over) })
}

type interceptedBatchRemover struct {
	next   BatchRemover
	around Interceptor
}

// RemoveFiles implements BatchRemover.
func (i interceptedBatchRemover) RemoveFiles(ctx context.Context, dir string, files []Object) ([]bool, error) {
	return callThrough(ctx, i.around, &Call{Method: "RemoveFiles", Path: dir}, func() ([]bool, error) { return i.next.RemoveFiles(ctx, dir, files) })
}

// Unlink implements BatchRemover.
func (i interceptedBatchRemover) Unlink(ctx context.Context, file Info, prune bool) error {
	return i.around(ctx, &Call{Method: "Unlink", Path: file.Path}, func() error { return i.next.Unlink(ctx, file, prune) })
}

type interceptedAttributes struct {
	next   Attributes
	around Interceptor
}

// SetAttr implements Attributes.
func (i interceptedAttributes) SetAttr(ctx context.Context, path string, c attr.Change) (Info, error) {
	return callThrough(ctx, i.around, &Call{Method: "SetAttr", Path: path}, func() (Info, error) { return i.next.SetAttr(ctx, path, c) })
}

// Xattrs implements Attributes.
func (i interceptedAttributes) Xattrs(ctx context.Context, path string) (map[string][]byte, error) {
	return callThrough(ctx, i.around, &Call{Method: "Xattrs", Path: path}, func() (map[string][]byte, error) { return i.next.Xattrs(ctx, path) })
}

// Symlink implements Attributes.
func (i interceptedAttributes) Symlink(ctx context.Context, path, target string, c attr.Change) (Info, error) {
	return callThrough(ctx, i.around, &Call{Method: "Symlink", Path: path}, func() (Info, error) { return i.next.Symlink(ctx, path, target, c) })
}
