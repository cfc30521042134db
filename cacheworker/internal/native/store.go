package native

import (
	"context"
	"io"
	"iter"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/origin"
	"millrace/internal/objmeta"
	"millrace/ufs"
)

// Store returns a volume as the origin of the cache's misses.
func (s *Service) Store(volume uint64) ufs.Store { return store{s: s, volume: volume} }

// Locate asks where the bytes e of a version are, which also checks the reader's right to it. The
// store is for reading these, and does not ask again unless they have moved.
func (s *Service) Locate(ctx context.Context, volume uint64, obj ufs.Object, e block.Extent) (ufs.Store, origin.Location, error) {
	last, ok := s.located.Get(versionKey{volume, obj.Path, obj.Tag, obj.Signature, obj.Length})
	reply, err := last.reply, error(nil)
	if !ok || e.IsEmpty() || last.Intersect(e) != e || time.Since(last.at) > locatedFor {
		reply, err = s.locate(ctx, volume, obj, e)
	}
	return store{s, volume, reply}, origin.Location{Object: reply.GetObject(), Remote: s.Node.AreRemote(reply.GetPlaces())}, err
}

// Extents asks where the bytes e of a ticket's version are. The answer also serves the Locate that follows.
func (s *Service) Extents(ctx context.Context, t *block.Ticket, e block.Extent) (*api.ExtentsReply, error) {
	reply, err := s.locate(ctx, t.MountID, ufs.Object{Path: t.Path, Tag: t.Tag, Length: t.Length, Signature: string(t.Signature)}, e)
	if err == nil {
		s.located.Add(versionKey{t.MountID, t.Path, t.Tag, string(t.Signature), t.Length}, located{e, reply, time.Now()})
	}
	return reply, err
}

func (s *Service) locate(ctx context.Context, volume uint64, obj ufs.Object, e block.Extent) (*api.ExtentsReply, error) {
	obj.Metadata = new(objmeta.Metadata)
	r := store{s: s, volume: volume}.reader(ctx, obj, e)
	err := r.locate()
	return r.known, err
}

// The last maxLocated answers to Extents are reused for locatedFor.
const maxLocated, locatedFor = 64, 100 * time.Millisecond

// versionKey is all that the leader checks a reader by.
type versionKey struct {
	volume               uint64
	path, tag, signature string
	length               int64
}

type located struct {
	block.Extent

	reply *api.ExtentsReply
	at    time.Time
}

type store struct {
	s      *Service
	volume uint64
	known  *api.ExtentsReply // of the one version that it is for; nil if it is for all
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
	r := v.reader(ctx, obj, e)
	if err := r.begin(); err != nil {
		return nil, err
	}
	if obj.Metadata != nil {
		*obj.Metadata = r.metadata()
	}
	return r, nil
}

// Describe implements ufs.Describer.
func (v store) Describe(ctx context.Context, obj ufs.Object) (m objmeta.Metadata, _ error) {
	obj.Metadata = &m
	r, err := v.Read(ctx, obj, block.Extent{})
	if err != nil {
		return "", err
	}
	return m, r.Close()
}

func (v store) reader(ctx context.Context, obj ufs.Object, e block.Extent) *reader {
	return v.s.newReader(ctx, &api.ExtentsRequest{
		Volume: v.volume, Path: []byte(obj.Path), Tag: []byte(obj.Tag), Size: obj.Length, Signature: []byte(obj.Signature), WithHeaders: obj.Metadata != nil,
	}, v.known, e)
}

// Close implements ufs.Store.
func (store) Close() error { return nil }
