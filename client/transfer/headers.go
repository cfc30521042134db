package transfer

import (
	"context"
	"errors"
	"maps"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/internal/s3call"
	"millrace/internal/ufskind"
)

// OptionsLike returns the options with which a copy of e at the path to gets its mode, metadata and tags.
func OptionsLike(ctx context.Context, c *client.Client, e *client.Entry, to string) (o client.WriteOptions, err error) {
	mounts, err := c.ListUFS(ctx)
	if err != nil {
		return o, err
	}
	f, err := openComplete(ctx, c, e)
	if err != nil {
		return o, err
	}
	defer func() { _ = f.Close() }()
	if like := followed(ctx, c, e); like.Attr != nil {
		if mode := like.Attr.Known().Mode; mode != nil {
			o.Attr.Mode = new(*mode & keptBits(false))
		}
	}
	o.Headers, err = headersFor(ctx, c, mounts, f, to)
	return o, err
}

// openComplete opens a file that is to be copied.
func openComplete(ctx context.Context, c *client.Client, e *client.Entry) (*client.File, error) {
	if err := e.CheckComplete(); err != nil {
		return nil, err
	}
	return c.OpenEntry(ctx, e)
}

// headersFor returns the content type, metadata, tags and similar headers for a copy of f. It refuses a destination
// that would lose those which cannot be derived from the file.
func headersFor(ctx context.Context, c *client.Client, mounts []client.UFSMount, f *client.File, to string) (map[string]string, error) {
	const tagging = "x-amz-tagging"
	e := f.Entry()
	from := ufskind.Of(mountOf(mounts, e.Path).URI)
	if from.FileSystem && e.Inode() == nil {
		return nil, nil //nolint:nilnil // it has none
	}
	all, err := f.Metadata(ctx, client.MetadataOptions{})
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(all, func(name, _ string) bool { return !objmeta.IsPortable(name) && name != tagging })
	if from.S3API && e.Inode() == nil {
		reply, err := c.Forward(ctx, s3call.Request{Op: s3call.GetTagging, Path: e.Path})
		if err == nil {
			all[tagging], err = reply.Tags()
		}
		if err != nil && !errors.Is(err, errs.Unsupported) {
			return nil, errs.WrapOnce(err, "copy", e.Path)
		}
	}
	if all[tagging] == "" {
		delete(all, tagging)
	}
	if err := ufskind.Of(mountOf(mounts, to).URI).CheckHeaders(all); err != nil {
		return nil, errs.E(errs.Unsupported, "copy", e.Path, err).WithHint("to give that up, use `millrace copy`, or `client.copy` in Python")
	}
	return all, nil
}
