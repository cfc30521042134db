package upload

import (
	"context"
	"crypto/rand"
	"io"
	"maps"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/ufs"
	"millrace/ufs/hdfsfs"
	"millrace/ufs/localfs"
	"millrace/ufs/s3fs"
	"millrace/ufs/ufsfault"
	"millrace/ufs/ufstest"
)

// rig is a service over a real under-store. It is its own tree, whose tags are the files' bytes.
type rig struct {
	ufstest.Writing // as somebody else has the store

	service *Service
	links   bool
	attrs   ufs.Attributes // may be nil

	mu      sync.Mutex
	calls   []string // that change the store
	fault   func(ufsfault.Call) ufsfault.Fault
	readErr error // of the segments, behind their first page
	copyUp  func() error
}

type opener func(context.Context, ufs.Config) (ufs.Store, error)

func newRig(t *testing.T, open opener, uri string, options map[string]string) *rig {
	t.Helper()
	all := map[string]string{ufs.OptionWrite: ufs.WriteBack}
	maps.Copy(all, options)
	store, err := open(t.Context(), ufs.Config{URI: uri, Options: all})
	must.OK(t, err)
	r := &rig{links: strings.HasPrefix(uri, "file:")}
	r.Store = store
	r.Writer, _ = ufs.As[ufs.Writer](store)
	r.attrs, _ = ufs.As[ufs.Attributes](store)
	faulty := ufsfault.New(store, r.hook)
	r.service = New(Config{Worker: "w", Tree: r, Sender: sender.New(time.Minute), Open: func(context.Context, uint64) (Target, func(), error) {
		return Target{Store: faulty, Links: r.links}, func() {}, nil
	}})
	var running sync.WaitGroup
	running.Go(func() { r.service.Run(t.Context()) })
	t.Cleanup(func() {
		running.Wait()
		must.OK(t, store.Close())
	})
	return r
}

func onDirectory(t *testing.T) (_ *rig, dir string) {
	t.Helper()
	dir = t.TempDir()
	return newRig(t, localfs.Open, "file://"+dir, nil), dir
}

func onBucket(t *testing.T, server *testenv.S3) (*rig, *testenv.Bucket) {
	t.Helper()
	b := server.Bucket(t, strings.ToLower(rand.Text()))
	return newRig(t, s3fs.Open, b.URI(""), server.Options(t)), b
}

// eachStore calls test with a function that makes an empty store of each kind.
func eachStore(t *testing.T, test func(t *testing.T, empty func(*testing.T) *rig)) {
	t.Helper()
	t.Run("directory", func(t *testing.T) {
		test(t, func(t *testing.T) *rig { t.Helper(); r, _ := onDirectory(t); return r })
	})
	for name, start := range map[string]func(testing.TB) *testenv.S3{"versitygw": testenv.StartS3, "MinIO": testenv.StartMinIO} {
		t.Run(name, func(t *testing.T) {
			if name == "MinIO" {
				testmode.Long(t)
			}
			server := start(t)
			test(t, func(t *testing.T) *rig { t.Helper(); r, _ := onBucket(t, server); return r })
		})
	}
	t.Run("HDFS", func(t *testing.T) {
		testmode.Long(t)
		server := testenv.StartHDFS(t, 1)
		test(t, func(t *testing.T) *rig {
			t.Helper()
			dir := "/" + rand.Text()
			must.OK(t, server.Client(t).Mkdir(dir, 0o755))
			return newRig(t, hdfsfs.Open, server.URL+dir, map[string]string{"user": "root"})
		})
	})
}

func (r *rig) hook(c ufsfault.Call) (f ufsfault.Fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.Op != ufsfault.OpStat && c.Op != "Current" && c.Op != "Xattrs" {
		r.calls = append(r.calls, c.Op)
	}
	if r.fault != nil {
		f = r.fault(c)
	}
	return f
}

// failing gives the calls of one method a fault.
func (r *rig) failing(method string, f ufsfault.Fault) {
	r.fault = func(c ufsfault.Call) ufsfault.Fault {
		if c.Op == method {
			return f
		}
		return ufsfault.Fault{}
	}
}

// Open implements Tree.
func (r *rig) Open(ctx context.Context, version *api.ExtentsRequest, known *api.ExtentsReply, e block.Extent) io.ReadCloser {
	o, err := known.GetObject(), r.readErr
	if o != nil {
		var body io.ReadCloser
		if body, err = r.Read(ctx, ufs.Object{Path: string(o.GetPath()), Tag: string(o.GetTag()), Length: o.GetSize()}, e); err == nil {
			return body
		}
		return io.NopCloser(io.NewSectionReader(ufstest.BodyFunc(func([]byte, int64) (int, error) { return 0, errs.Stale }), 0, e.Length))
	}
	return io.NopCloser(io.NewSectionReader(ufstest.BodyFunc(func(p []byte, off int64) (int, error) {
		if err != nil && off >= block.PageSize {
			return 0, err
		}
		return copy(p, version.GetTag()[off:]), nil
	}), e.Offset, e.Length))
}

// CopyUp implements Tree.
func (r *rig) CopyUp(context.Context, *api.CopyUp) error { return r.copyUp() }

func entry(kind uint32, key, over string) *api.UploadRequest {
	return &api.UploadRequest{Worker: "w", Id: rand.Text(), Type: kind, Over: &api.StoredObject{Path: []byte(key), Tag: []byte(over)}}
}

func file(key, over, data string) *api.UploadRequest {
	r := entry(syscall.S_IFREG, key, over)
	r.Version, r.Extents = &api.ExtentsRequest{Tag: []byte(data), Size: int64(len(data))}, &api.ExtentsReply{End: int64(len(data))}
	return r
}

// moved is a file whose bytes are in source alone.
func moved(key, over string, source ufs.Info) *api.UploadRequest {
	r := entry(syscall.S_IFREG, key, over)
	r.Version, r.Source = &api.ExtentsRequest{Size: source.Size}, &api.StoredObject{Path: []byte(source.Path), Tag: []byte(source.Tag), Size: source.Size}
	return r
}

func link(key, over, target string) *api.UploadRequest {
	r := entry(syscall.S_IFLNK, key, over)
	r.Target = []byte(target)
	return r
}

func removal(key, over string) *api.UploadRequest {
	r := entry(syscall.S_IFREG, key, over)
	r.Remove = true
	return r
}

func (r *rig) upload(t *testing.T, request *api.UploadRequest) *api.UploadReply {
	t.Helper()
	r.calls = nil
	reply, err := r.service.Upload(t.Context(), request)
	must.OK(t, err)
	return reply
}

// stores returns the version that a request has made.
func (r *rig) stores(t *testing.T, request *api.UploadRequest) ufs.Info {
	t.Helper()
	reply := r.upload(t, request)
	if reply.GetStored() == nil {
		t.Fatalf("%s: got %v", request.GetOver().GetPath(), reply)
	}
	return ufs.Info{Path: string(reply.GetStored().GetPath()), Type: ufs.File, Tag: string(reply.GetStored().GetTag()), Size: reply.GetStored().GetSize()}
}

func (r *rig) finds(t *testing.T, request *api.UploadRequest, tag string) *api.StoredObject {
	t.Helper()
	reply := r.upload(t, request)
	if reply.GetFound() == nil || string(reply.GetFound().GetTag()) != tag {
		t.Fatalf("%s: got %v, want to find %q", request.GetOver().GetPath(), reply, tag)
	}
	return reply.GetFound()
}

func (r *rig) fails(t *testing.T, request *api.UploadRequest, kind errs.Kind, unconfirmed bool) {
	t.Helper()
	if reply := r.upload(t, request); len(reply.GetFailure()) == 0 || errs.Kind(reply.GetKind()) != kind || reply.GetUnconfirmed() != unconfirmed {
		t.Fatalf("got %v, want a failure of the kind %d, unconfirmed: %v", reply, kind, unconfirmed)
	}
}

func (r *rig) called(t *testing.T, want string) {
	t.Helper()
	if got := strings.Join(r.calls, " "); got != want {
		t.Fatalf("the store got %q, want %q", got, want)
	}
}
