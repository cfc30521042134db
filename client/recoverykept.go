package client

import (
	"context"
	"io"
	"strconv"
	"strings"
	"time"

	"millrace/api"
	"millrace/blockio"
	"millrace/internal/errs"
)

// The recovery files that trees keep: versions of a file whose rewrite has ended without a close.

// keptPrefix begins their IDs. Those of workers have no hyphen.
const keptPrefix = "tree-"

// keptID is 0 for a file of a worker.
func (f *RecoveryFile) keptID() (id uint64) {
	if number, ok := strings.CutPrefix(f.ID, keptPrefix); ok {
		id, _ = strconv.ParseUint(number, 10, 64) // no worker has it either
	}
	return id
}

func (t *Trees) listKept(ctx context.Context, after uint64) (page []*api.KeptVersion, err error) {
	err = t.ask(ctx, "list the kept versions", func(ctx context.Context, trees api.TreeServiceClient) error {
		reply, err := trees.ListKept(ctx, &api.ListKeptRequest{After: after})
		page = reply.GetKept()
		return err
	})
	return page, err
}

func (t *Trees) keptFiles(ctx context.Context) (files []RecoveryFile, _ error) {
	for after := uint64(0); ; {
		page, err := t.listKept(ctx, after)
		if len(page) == 0 {
			return files, err
		}
		for _, k := range page {
			reason := "it is the version before a rewrite that was never closed"
			if after = k.GetId(); len(k.GetBaseTag()) > 0 {
				reason = "the mount was stopped during a rewrite; the file has its old version"
			}
			files = append(files, RecoveryFile{
				ID: keptPrefix + strconv.FormatUint(after, 10), Path: string(k.GetEntry().GetPath()), Size: k.GetEntry().GetSize(),
				Reason: reason, Since: time.UnixMilli(k.GetSinceMs()), Until: time.UnixMilli(k.GetUntilMs()),
			})
		}
	}
}

func (t *Trees) findKept(ctx context.Context, id uint64) (*api.KeptVersion, error) {
	page, err := t.listKept(ctx, id-1)
	if err != nil {
		return nil, err
	} else if len(page) == 0 || page[0].GetId() != id {
		return nil, errs.Errorf(errs.NotFound, "that version is not kept any more")
	}
	return page[0], nil
}

func (t *Trees) copyKept(ctx context.Context, w io.Writer, id uint64) error {
	k, err := t.findKept(ctx, id)
	if err != nil {
		return err
	}
	return t.copyVersion(ctx, w, k)
}

func (t *Trees) copyVersion(ctx context.Context, w io.Writer, k *api.KeptVersion) error {
	e, err := entryOf(k.GetEntry(), 0, time.Now())
	if err != nil {
		return err
	}
	f, err := t.c.OpenEntry(ctx, e)
	if err != nil {
		return err
	}
	defer f.Close()
	buf := make([]byte, min(e.Size, blockio.MaxWriteData))
	for off := int64(0); off < e.Size && err == nil; off += int64(len(buf)) {
		buf = buf[:min(int64(len(buf)), e.Size-off)]
		if _, err = f.ReadAtContext(ctx, buf, off); err == nil {
			_, err = w.Write(buf)
		}
	}
	return err
}

func (t *Trees) storeKept(ctx context.Context, id uint64, force bool) error {
	k, err := t.findKept(ctx, id)
	if err != nil {
		return err
	}
	var o WriteOptions
	if !force {
		if o.IfVersion = string(k.GetBaseTag()); o.IfVersion == "" {
			return errs.Stale
		}
	}
	if _, err := t.c.Stat(ctx, string(k.GetEntry().GetPath()), StatOptions{}); err != nil { // a new file is no more open than the old one
		o.Attr.Mode = new(k.GetEntry().GetAttr().GetMode() & 0o777)
	}
	w, err := t.c.OpenWriter(ctx, string(k.GetEntry().GetPath()), o)
	if err != nil {
		return err
	}
	defer w.Abort()
	if err := t.copyVersion(ctx, w, k); err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	return t.discardKept(ctx, id)
}

func (t *Trees) discardKept(ctx context.Context, id uint64) error {
	return t.ask(ctx, "discard a kept version", func(ctx context.Context, trees api.TreeServiceClient) error {
		_, err := trees.DiscardKept(ctx, &api.DiscardKeptRequest{Id: id})
		return err
	})
}
