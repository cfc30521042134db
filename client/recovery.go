package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

// RecoveryFile is what was written with WriteOptions.Recover and could not be stored. A worker
// stores it when the under-store takes it, or else keeps it for a day. Without a Worker, it is a version of a native or write-back file whose rewrite
// through a mount has ended without a close.
type RecoveryFile struct {
	ID     string    `json:"id"`
	Path   string    `json:"path"`   // that it was meant for
	Size   int64     `json:"size"`   // of an append, the appended bytes
	Append bool      `json:"append"` // it is bytes to be appended
	Reason string    `json:"reason"` // why it was not stored
	Since  time.Time `json:"since"`
	Until  time.Time `json:"until,omitzero"` // when it is removed; missing while the worker tries to store it
	Worker string    `json:"worker"`
	Dir    string    `json:"dir"` // on the worker's host
}

// RecoveryFiles returns the files in the recovery directories whose paths the caller may write,
// the oldest first. If some workers do not answer, it returns those of the others and an error.
func (c *Client) RecoveryFiles(ctx context.Context) ([]RecoveryFile, error) {
	const op, workersAtOnce = "list the recovery directories", 32
	within, cancel := context.WithTimeout(ctx, c.lookTimeout())
	defer cancel()
	ids, err := c.router.WorkerIDs(within)
	if err != nil {
		return nil, errs.Wrap(err, op, "")
	}
	found, failures := make([][]RecoveryFile, len(ids)), make([]error, len(ids))
	var g errgroup.Group
	g.SetLimit(workersAtOnce)
	for i, id := range ids {
		g.Go(func() error {
			found[i], failures[i] = c.recoveryFilesOf(ctx, id)
			failures[i] = errs.Wrap(failures[i], op, "of worker "+string(id))
			return nil
		})
	}
	kept, err := c.trees.keptFiles(within)
	_ = g.Wait() // none fails
	all := append([]RecoveryFile{}, append(slices.Concat(found...), kept...)...)
	slices.SortFunc(all, func(a, b RecoveryFile) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.ID, b.ID)) })
	return all, errors.Join(errors.Join(failures...), err)
}

func (c *Client) recoveryFilesOf(ctx context.Context, worker block.WorkerID) (files []RecoveryFile, _ error) {
	for after := ""; ; {
		d, r := c.aboutRecovery(&RecoveryFile{ID: after, Worker: string(worker)}, api.DraftOp_DRAFT_OP_LIST)
		r.Length = blockio.MaxWriteData
		reply, err := d.try(ctx, r, nil, within(salvageFor))
		if err != nil || len(reply.GetRecovery()) == 0 {
			return files, err
		}
		for _, f := range reply.GetRecovery() {
			after = f.GetId()
			files = append(files, RecoveryFile{
				ID: after, Path: string(f.GetPath()), Size: f.GetSize(), Append: f.GetAppend(), Reason: string(f.GetReason()),
				Since: time.UnixMilli(f.GetSinceMs()), Until: timeOrZero(f.GetUntilMs()),
				Worker: string(worker), Dir: string(f.GetDir()),
			})
		}
	}
}

// aboutRecovery returns a request about f, and the way to its worker.
func (c *Client) aboutRecovery(f *RecoveryFile, op api.DraftOp) (*draft, *api.DraftRequest) {
	d := &draft{c: c, id: rand.Text(), path: f.Path}
	d.worker.Store(new(block.WorkerID(f.Worker)))
	return d, &api.DraftRequest{Op: op, Id: d.id, Path: []byte(f.Path), RecoveryId: f.ID}
}

// StoreRecoveryFile stores a file that RecoveryFiles has returned, and removes it from its
// recovery directory. An append goes to the end of what the path has now. Anything else is
// ErrStale if the path has changed since it was written, unless it is a whole file and force
// is set. force also repeats what may have been stored before. After an error the file is
// still kept, unless it was larger than the drafts and the server has dropped its upload.
func (c *Client) StoreRecoveryFile(ctx context.Context, f *RecoveryFile, force bool) error {
	if id := f.keptID(); id != 0 {
		return errs.WrapOnce(c.trees.storeKept(ctx, id, force), "store", f.Path)
	}
	d, r := c.aboutRecovery(f, api.DraftOp_DRAFT_OP_COMMIT)
	r.Commit = &api.DraftCommit{Strict: !force}
	_, err := d.ask(ctx, r, nil)
	c.entries.invalidate(f.Path)
	return errs.Wrap(err, "store", f.Path)
}

// DiscardRecoveryFile removes a file that RecoveryFiles has returned.
func (c *Client) DiscardRecoveryFile(ctx context.Context, f *RecoveryFile) error {
	if id := f.keptID(); id != 0 {
		return c.trees.discardKept(ctx, id)
	}
	d, r := c.aboutRecovery(f, api.DraftOp_DRAFT_OP_DISCARD)
	_, err := d.ask(ctx, r, nil)
	return errs.Wrap(err, "discard what was written to", f.Path)
}

// CopyRecoveryFile writes the bytes of a file that RecoveryFiles has returned to w.
func (c *Client) CopyRecoveryFile(ctx context.Context, w io.Writer, f *RecoveryFile) error {
	if id := f.keptID(); id != 0 {
		return errs.WrapOnce(c.trees.copyKept(ctx, w, id), "read", f.Path)
	}
	d, r := c.aboutRecovery(f, api.DraftOp_DRAFT_OP_READ)
	for ; r.GetOffset() < f.Size; r.Offset += r.GetLength() {
		r.Length = min(f.Size-r.GetOffset(), blockio.MaxWriteData)
		reply, err := d.ask(ctx, r, nil)
		if got := int64(len(reply.GetData())); err == nil && got != r.GetLength() {
			err = errs.E(errs.Corrupt, "", "", fmt.Errorf("%d bytes came, %d were asked for", got, r.GetLength()))
		}
		if err != nil {
			return errs.Wrap(err, "read what was written to", f.Path)
		}
		if _, err := w.Write(reply.GetData()); err != nil {
			return err
		}
	}
	return nil
}
