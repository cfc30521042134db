package native

import (
	"context"
	"errors"
	"io"
	"iter"
	"maps"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/ufs"
)

// readTimeout bounds the wait of a read for a leader. Readers try again.
const readTimeout = 10 * time.Second

// Store returns a volume as the origin of the cache's misses.
func (s *Service) Store(volume uint64) ufs.Store { return store{s, volume} }

type store struct {
	s      *Service
	volume uint64
}

func (s *Service) ask(ctx context.Context, call func(context.Context, api.SegmentServiceClient) error) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return s.callLeader(ctx, func(ctx context.Context, cc *grpc.ClientConn) error {
		return call(ctx, api.NewSegmentServiceClient(cc))
	})
}

// Stat implements ufs.Store.
func (v store) Stat(ctx context.Context, path string) (ufs.Info, error) {
	info := ufs.Info{Path: path, Type: ufs.File}
	err := v.s.ask(ctx, func(ctx context.Context, c api.SegmentServiceClient) error {
		reply, err := c.StatFile(ctx, &api.StatFileRequest{Volume: v.volume, Path: []byte(path)})
		e := reply.GetEntry()
		if info.Size, info.Tag, info.MTime = e.GetSize(), string(e.GetTag()), time.UnixMilli(e.GetMtimeMs()); e.GetType() == api.FileType_FILE_TYPE_DIR {
			info.Type = ufs.Dir
		}
		return err
	})
	return info, err
}

// List implements ufs.Store for the probes of a worker, which need no names.
func (v store) List(ctx context.Context, dir string, _ ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		if _, err := v.Stat(ctx, dir); err != nil {
			yield(ufs.Info{}, err)
		}
	}
}

// Read implements ufs.Store.
func (v store) Read(ctx context.Context, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	return v.open(ctx, obj, e)
}

// Describe implements ufs.Describer.
func (v store) Describe(ctx context.Context, obj ufs.Object) (m objmeta.Metadata, _ error) {
	obj.Metadata = &m
	_, err := v.open(ctx, obj, block.Extent{})
	return m, err
}

func (v store) open(ctx context.Context, obj ufs.Object, e block.Extent) (*reader, error) {
	r := v.s.newReader(ctx, &api.ExtentsRequest{
		Volume: v.volume, Path: []byte(obj.Path), Tag: []byte(obj.Tag), Size: obj.Length, Signature: []byte(obj.Signature), WithHeaders: obj.Metadata != nil,
	}, e)
	if err := r.locate(); err != nil || obj.Metadata == nil {
		return r, err
	}
	headers := make(map[string]string)
	for name, value := range r.known.GetHeaders() {
		headers[name] = string(value)
	}
	*obj.Metadata = objmeta.New(headers, time.Unix(0, r.known.GetMtimeNs()), objmeta.HasChecksums)
	return r, nil
}

// Close implements ufs.Store.
func (store) Close() error { return nil }

// reader reads a range of one version.
type reader struct {
	s       *Service
	ctx     context.Context //nolint:containedctx // io.Reader has no other place for it
	version *api.ExtentsRequest
	at, end int64
	known   *api.ExtentsReply // its extents are those that are not read to their ends
}

func (s *Service) newReader(ctx context.Context, version *api.ExtentsRequest, e block.Extent) *reader {
	return &reader{s: s, ctx: ctx, version: version, at: e.Offset, end: e.End()}
}

// locate asks where the next bytes are.
func (r *reader) locate() error {
	r.version.Offset, r.version.Length = r.at, r.end-r.at
	return r.s.ask(r.ctx, func(ctx context.Context, c api.SegmentServiceClient) (err error) {
		r.known, err = c.Extents(ctx, r.version)
		return err
	})
}

func (r *reader) readFull(p []byte) error {
	_, err := io.ReadFull(r, p)
	return err
}

func (r *reader) Read(p []byte) (int, error) {
	if r.at == r.end {
		return 0, io.EOF
	}
	if r.at >= r.known.GetEnd() {
		if err := r.locate(); err != nil {
			return 0, err
		}
	}
	n, err := r.fill(p)
	if err != nil { // the bytes may have been moved, or the version freed
		before := r.known
		if moved := r.locate(); errors.Is(moved, errs.Stale) {
			return 0, moved
		} else if moved != nil || maps.EqualFunc(before.GetPlaces(), r.known.GetPlaces(), func(a, b *api.SegmentPlaces) bool { return proto.Equal(a, b) }) {
			return 0, err
		}
		if n, err = r.fill(p); err != nil {
			return 0, err
		}
	}
	r.at += int64(n)
	for len(r.known.GetExtents()) > 0 && wire.ToSpan(r.known.GetExtents()[0]).End() <= r.at {
		r.known.Extents = r.known.GetExtents()[1:]
	}
	return n, nil
}

// fill reads the next bytes, as far as their extents are known.
func (r *reader) fill(p []byte) (int, error) {
	p = p[:min(int64(len(p)), r.known.GetEnd()-r.at, block.MaxRecord)]
	wanted, filled := block.Extent{Offset: r.at, Length: int64(len(p))}, int64(0)
	var spans []block.Span
	for _, e := range r.known.GetExtents() {
		span := wire.ToSpan(e).Cut(wanted)
		if span.IsEmpty() {
			break
		}
		clear(p[filled : span.Offset-r.at])
		spans, filled = append(spans, span), span.End()-r.at
	}
	clear(p[filled:])
	return len(p), r.s.Node.Read(r.ctx, p, r.at, spans, r.known.GetPlaces())
}

// Close implements io.Closer.
func (*reader) Close() error { return nil }
