package copyjob

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
)

// Workers read and write manifests, since the leader cannot reach the bytes of trees.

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
