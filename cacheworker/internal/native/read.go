package native

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"sort"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cacheworker/internal/origin"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/internal/wait"
	"millrace/ufs"
)

const (
	// readTimeout bounds the wait of a read for a leader. Readers try again.
	readTimeout = 10 * time.Second
	// maxMoves bounds how often one read follows its bytes to another place, or waits for
	// rewritePause until the leader knows the new tag of their object.
	maxMoves     = 8
	rewritePause = 100 * time.Millisecond
)

var errRewriting error = errs.Errorf(errs.Unavailable, "the file's object is being stored again").WithHint("try again")

func (s *Service) ask(ctx context.Context, call func(context.Context, api.SegmentServiceClient) error) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return s.callLeader(ctx, func(ctx context.Context, cc *grpc.ClientConn) error {
		return call(ctx, api.NewSegmentServiceClient(cc))
	})
}

// Open returns the bytes e of a version. The leader is asked only for those beyond known, which
// may be nil, and after an error. A version that is gone, or whose object is, is errs.Stale.
func (s *Service) Open(ctx context.Context, version *api.ExtentsRequest, known *api.ExtentsReply, e block.Extent) io.ReadCloser {
	return s.newReader(ctx, version, known, e)
}

// reader reads a range of one version, from its segments or from the object that has its bytes.
type reader struct {
	s       *Service
	ctx     context.Context //nolint:containedctx // io.Reader has no other place for it
	version *api.ExtentsRequest
	at, end int64
	known   *api.ExtentsReply // it may be shared with other readers
	fixed   bool              // the tree does not have the version, so known is all there is

	body    io.ReadCloser    // the rest of the range in the object; nil unless that is being read
	release func()           // of the under-store, while there is a body
	object  objmeta.Metadata // that came with it
}

func (s *Service) newReader(ctx context.Context, version *api.ExtentsRequest, known *api.ExtentsReply, e block.Extent) *reader {
	return &reader{s: s, ctx: ctx, version: proto.CloneOf(version), known: known, at: e.Offset, end: e.End()}
}

// locate asks where the next bytes are.
func (r *reader) locate() error {
	r.version.Offset, r.version.Length = r.at, r.end-r.at
	return r.s.ask(r.ctx, func(ctx context.Context, c api.SegmentServiceClient) error {
		reply, err := c.Extents(ctx, r.version)
		if err == nil {
			r.known = reply
		}
		return err
	})
}

// readAll fills p with the whole range, and closes the reader.
func (r *reader) readAll(p []byte) error {
	defer r.Close()
	_, err := io.ReadFull(r, p)
	return err
}

// begin finds the bytes, and requests those of an object, so that the metadata is known.
func (r *reader) begin() error {
	return r.following(func() error {
		if r.known.GetObject() == nil {
			return nil
		}
		return r.request()
	})
}

func (r *reader) Read(p []byte) (n int, _ error) {
	if r.at == r.end {
		return 0, io.EOF
	}
	err := r.following(func() (err error) {
		if r.known.GetObject() != nil {
			n, err = r.receive(p)
		} else {
			n, err = r.fill(p)
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	r.at += int64(n)
	return n, nil
}

// located reports whether it is known where the next bytes are.
func (r *reader) located() bool {
	return r.known != nil && (r.known.GetObject() != nil || r.at < r.known.GetEnd() || r.at == r.end)
}

// following calls read until it succeeds, or fails although the bytes have not moved.
func (r *reader) following(read func() error) error {
	if !r.located() {
		if err := r.locate(); err != nil {
			return err
		}
	}
	for moves := 0; ; moves++ {
		before, err := r.known, read()
		if err == nil || r.fixed || before.GetObject() != nil && !errors.Is(err, errs.Stale) {
			return err
		}
		switch moved := r.locate(); {
		case moved != nil && (before.GetObject() != nil || errors.Is(moved, errs.Stale)):
			return moved
		case moved != nil:
			return err
		case !samePlaces(before, r.known):
		case r.known.GetObject().GetMount() != 0 && errors.Is(err, errs.Stale):
			return errs.Errorf(errs.Stale, "the snapshot has no copy of the file, and its object was replaced or deleted: %s", err.Error())
		case !r.known.GetRewriting():
			return err
		default:
			_ = wait.For(r.ctx, rewritePause) // the next read tells
		}
		if moves == maxMoves {
			return errRewriting
		}
	}
}

func samePlaces(a, b *api.ExtentsReply) bool {
	return proto.Equal(a.GetObject(), b.GetObject()) &&
		maps.EqualFunc(a.GetPlaces(), b.GetPlaces(), func(a, b *api.SegmentPlaces) bool { return proto.Equal(a, b) })
}

// fill reads the next bytes, as far as their extents are known.
func (r *reader) fill(p []byte) (int, error) {
	p = p[:min(int64(len(p)), r.known.GetEnd()-r.at, r.end-r.at, block.MaxRecord)]
	wanted, filled := block.Extent{Offset: r.at, Length: int64(len(p))}, int64(0)
	all := r.known.GetExtents()
	var spans []block.Span
	for _, e := range all[sort.Search(len(all), func(i int) bool { return wire.ToSpan(all[i]).End() > r.at }):] {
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

// openObject returns the under-store that has an object, until release is called: that of its volume,
// unless it is the origin of a snapshot's file.
func (s *Service) openObject(ctx context.Context, volume uint64, o *api.StoredObject) (_ ufs.Store, _ ufs.Object, release func(), _ error) {
	below, release, err := s.underStore(ctx, cmp.Or(o.GetMount(), volume))
	if err != nil { // its kind says nothing of the file
		err = errs.Errorf(errs.Unavailable, "%s", err.Error())
	}
	obj := ufs.Object{Path: string(o.GetPath()), Tag: string(o.GetTag()), Length: o.GetSize(), VersionID: o.GetVersionId(), AsFile: o.GetAsFile()}
	return below, obj, release, err
}

// request asks the under-store for the rest of the range; without one, for the metadata.
func (r *reader) request() error {
	below, obj, release, err := r.s.openObject(r.ctx, r.version.GetVolume(), r.known.GetObject())
	if err != nil {
		return err
	}
	if obj.Metadata = &r.object; r.at < r.end {
		if r.body, err = below.Read(r.ctx, obj, block.Extent{Offset: r.at, Length: r.end - r.at}); err == nil {
			r.release = release
			return nil
		}
		r.body = nil
	} else if described, ok := ufs.As[ufs.Describer](below); ok {
		r.object, err = described.Describe(r.ctx, obj)
	}
	release()
	return goneIsStale(err)
}

// receive reads the next bytes of the object.
func (r *reader) receive(p []byte) (int, error) {
	if r.body == nil {
		if err := r.request(); err != nil {
			return 0, err
		}
	}
	p = p[:min(int64(len(p)), r.end-r.at)]
	err := origin.ReadFull(r.body, p, r.at+int64(len(p)) == r.end)
	if err != nil {
		_ = r.Close()
	}
	return len(p), goneIsStale(err)
}

// goneIsStale is for the errors of an object, whose name is not that of the file.
func goneIsStale(err error) error {
	if errors.Is(err, errs.NotFound) || errors.Is(err, errs.IsDir) || errors.Is(err, errs.NotDir) {
		return errs.Errorf(errs.Stale, "somebody else has removed the object that had the file's bytes: %s", err.Error())
	}
	return err
}

// metadata returns the version's headers on top of those of its object. Its time is the tree's.
func (r *reader) metadata() objmeta.Metadata {
	headers, flags := make(map[string]string), objmeta.HasChecksums
	if o := r.known.GetObject(); o != nil && r.object != "" {
		if maps.Insert(headers, r.object.Headers()); o.GetMount() != 0 {
			delete(headers, "x-amz-version-id") // of another bucket and key
		}
		if o.GetSize() != r.version.GetSize() {
			maps.DeleteFunc(headers, func(name, _ string) bool { return strings.HasPrefix(name, objmeta.ChecksumPrefix) })
		} else if !r.object.Is(objmeta.HasChecksums) {
			flags = 0
		}
	}
	for name, value := range r.known.GetHeaders() {
		headers[name] = string(value)
	}
	return objmeta.New(headers, time.Unix(0, r.known.GetMtimeNs()), flags)
}

// Close implements io.Closer.
func (r *reader) Close() error {
	if r.body == nil {
		return nil
	}
	defer r.release()
	body := r.body
	r.body = nil
	return body.Close()
}
