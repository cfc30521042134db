package copyjob

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"syscall"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cachemaster/internal/manifest"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// Workers read and write manifests, since the leader cannot reach the bytes of trees.

const (
	// manifestBuffer is the size of the messages in which a manifest is sent.
	manifestBuffer = 256 << 10
	// manifestMode is private, since a manifest names what private directories hold.
	manifestMode = 0o600
)

// remoteReader reads one version of a file.
type remoteReader struct {
	*Deps

	ctx    context.Context //nolint:containedctx // io.Reader has no other place for it
	ticket *block.Ticket
	offset int64
	rest   []byte
	err    error // of the worker
}

func (r *remoteReader) Read(p []byte) (int, error) {
	if len(r.rest) == 0 {
		if r.offset >= r.ticket.Length {
			return 0, io.EOF
		}
		if r.err = r.retry(r.ctx, r.fetch); r.err != nil {
			return 0, r.err
		}
	}
	n := copy(p, r.rest)
	r.rest, r.offset = r.rest[n:], r.offset+int64(n)
	return n, nil
}

func (r *remoteReader) fetch() error {
	ticket, err := r.ticket.AppendBinary(nil)
	if err != nil {
		return err
	}
	worker, err := r.Worker(r.ctx)
	if err != nil {
		return err
	}
	reply, err := worker.ReadManifest(r.ctx, &api.ReadManifestRequest{Ticket: ticket, Offset: r.offset})
	r.rest = reply.GetData()
	return err
}

// remoteWriter sends a file. Nothing is stored unless its stream is closed.
type remoteWriter struct {
	stream grpc.ClientStreamingClient[api.WriteManifestRequest, api.WriteManifestReply]
	target *api.CopyTarget
}

func (w *remoteWriter) Write(p []byte) (int, error) {
	err := w.stream.Send(&api.WriteManifestRequest{Target: w.target, Data: p})
	if w.target = nil; errors.Is(err, io.EOF) {
		_, err = w.stream.CloseAndRecv() // which tells why
	}
	return len(p), err
}

// writeManifest replaces the target's manifest by what fill adds, unless that fails.
func (c *Copy) writeManifest(ctx context.Context, fill func(*manifest.Writer) error) error {
	ctx, cancel := context.WithCancel(ctx) // without its end, a manifest is not stored
	defer cancel()
	old, err := c.target.stat(ctx, ManifestName)
	if err != nil {
		return err
	}
	if old != nil && old.ticket == nil {
		return errs.Errorf(errs.Exists, "it is no regular file").WithHint("remove it")
	}
	worker, err := c.Worker(ctx)
	if err != nil {
		return err
	}
	remote := &remoteWriter{target: c.targetOf(ManifestName, old)}
	if remote.stream, err = worker.WriteManifest(ctx); err != nil {
		return err
	}
	a, err := c.modes(ctx).Commit(c.asUser(ctx), c.target.path(ManifestName), attr.Change{Mode: new(uint32(manifestMode))})
	if err != nil {
		return err
	} else if keepsAttr(c.to) {
		remote.target.Attr = wire.FromChange(a)
	}
	buffer := bufio.NewWriterSize(remote, manifestBuffer)
	w, err := manifest.NewWriter(buffer, &manifest.Traits{Modes: keepsAttr(c.to), Links: holds(c.to, syscall.S_IFLNK)})
	if err != nil {
		return err
	}
	if err := cmp.Or(fill(w), w.Close(), buffer.Flush()); err != nil {
		return err
	}
	if err := c.indexManifest(ctx, w.Private); err != nil {
		return err
	}
	defer c.wrote(ManifestName)
	_, err = remote.stream.CloseAndRecv()
	return err
}
