package upload

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"syscall"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Up to maxResent, a PUT takes less time than the round trips of a copy.
const maxResent = 1 << 20

// putFile stores a regular file, or the object that stands for a link, a pipe, a socket or a device.
func (a *attempt) putFile(ctx context.Context) (info ufs.Info, err error) {
	if a.over == ufs.DirVersion || ufs.IsLinkVersion(a.over) {
		if err := a.clear(ctx); err != nil {
			return info, err
		}
	}
	d := a.draft()
	if a.attrs == nil {
		return a.put(ctx, d)
	}
	if a.over != ufs.Absent {
		if err := a.compare(ctx); err != nil { // Put would follow a link to a file of that version
			return info, err
		}
		if d.Attr, err = a.replacingXattrs(ctx, d.Attr); err != nil {
			return info, err
		}
	}
	err = withoutXattrs(d.Attr, func(c attr.Change) (err error) {
		d.Attr = c
		info, err = a.put(ctx, d)
		return err
	})
	return info, err
}

func (a *attempt) regular() bool { return cmp.Or(a.r.GetType(), syscall.S_IFREG) == syscall.S_IFREG }

func (a *attempt) draft() ufs.Draft {
	d := ufs.Draft{Path: a.key, ID: a.r.GetId(), Attr: a.attr(0o400), Headers: make(map[string]string)}
	d.KeepMTime, d.KeepXattrs = a.r.GetKeepMtime(), a.r.GetKeepXattrs()
	if d.Attr.MTime != nil || !a.regular() {
		d.Type = cmp.Or(a.r.GetType(), syscall.S_IFREG)
	}
	if a.r.GetType() == syscall.S_IFLNK && a.attrs == nil {
		d.Attr.Mode = new(uint32(0o777))
	} else if !a.regular() { // only the mode tells what it is
		d.Attr.Mode = cmp.Or(d.Attr.Mode, new(uint32(0o644)))
	}
	for name, value := range a.r.GetExtents().GetHeaders() {
		d.Headers[name] = string(value)
	}
	return d
}

func (a *attempt) put(ctx context.Context, d ufs.Draft) (ufs.Info, error) {
	if !a.regular() {
		a.transfer.Advance()
		info, err := a.writer.Put(ctx, d, a.over, bytes.NewReader(a.r.GetTarget()), int64(len(a.r.GetTarget())))
		return info, a.note(ctx, err)
	}
	if info, err := a.copy(ctx, d); !errors.Is(err, errNoCopy) {
		return info, err
	}
	size := a.r.GetVersion().GetSize()
	if parts, ok := ufs.As[ufs.Uploader](a.Store); ok && size > sender.SmallPart {
		return a.putInParts(ctx, parts, d, size)
	}
	body := a.newBody(ctx, block.Extent{Length: size})
	defer body.close()
	a.transfer.Advance()
	info, err := a.writer.Put(ctx, d, a.over, a.transfer.Body(ctx, body, size), size)
	return info, a.note(ctx, err)
}

// sourceOnly reports whether the file's bytes are in no segment.
func (a *attempt) sourceOnly() bool {
	known := a.r.GetExtents()
	return a.r.GetSource() != nil && (known == nil || known.GetObject() != nil || known.GetEnd() == 0 && a.r.GetVersion().GetSize() > 0)
}

var errNoCopy = errors.New("the bytes must be sent")

// copy has the under-store make the file of its source. It is errNoCopy if that is not the way.
func (a *attempt) copy(ctx context.Context, d ufs.Draft) (ufs.Info, error) {
	source, size := a.r.GetSource(), a.r.GetVersion().GetSize()
	copier, ok := ufs.As[ufs.Copier](a.Store)
	if !ok || len(source.GetTag()) == 0 || source.GetSize() != size {
		return ufs.Info{}, errNoCopy
	}
	if a.attrs == nil && size <= maxResent && !a.sourceOnly() && !ufs.HasACLs(ctx, a.Store) {
		return ufs.Info{}, errNoCopy
	}
	a.transfer.Finishing(size)
	info, err := copier.Copy(ctx, ufs.Object{Path: string(source.GetPath()), Tag: string(source.GetTag()), Length: size}, d, a.over)
	// What is stale may be the key or the source. Sending the bytes tells which.
	if kind := errs.KindOf(a.note(ctx, err)); errors.Is(kind, errs.Unsupported) || kind == errs.Stale || kind == errs.NotFound {
		return info, cmp.Or(a.compare(ctx), errNoCopy)
	}
	return info, err
}

// compare is errs.Stale if the key is seen not to have the recorded version.
func (a *attempt) compare(ctx context.Context) error {
	found, err := a.look(ctx)
	if err != nil {
		return nil //nolint:nilerr // some credentials may not ask for what is missing; the change itself is conditional
	}
	return ufs.CheckVersion(string(found.GetTag()), a.over)
}

func (a *attempt) putInParts(ctx context.Context, store ufs.Uploader, d ufs.Draft, size int64) (info ufs.Info, err error) {
	if err := a.compare(ctx); err != nil { // before all the bytes are sent
		return info, err
	}
	info, err = a.transfer.Upload(ctx, sender.File{
		Mount: a.r.GetVolume(), Store: store, Draft: d, Over: a.over, Size: size, Layout: sender.Even(size, sender.SmallPart),
		Part: func(e block.Extent) (sender.Part, error) {
			return sender.Part{Open: func() (io.ReaderAt, func()) {
				body := a.newBody(ctx, e)
				return body, body.close
			}}, nil
		},
	})
	a.touched = a.touched || errors.Is(err, ufs.ErrUnconfirmed)
	return info, err
}

// known says where the file's bytes are looked for first.
func (a *attempt) known() *api.ExtentsReply {
	if a.sourceOnly() {
		return &api.ExtentsReply{Object: a.r.GetSource(), End: a.r.GetVersion().GetSize()}
	}
	return a.r.GetExtents()
}
