package copier

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/origin"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/objmeta"
	"millrace/ufs"
	"millrace/ufs/localfs"
)

const sourceMount, targetMount = 1, 2

// rig copies one object to the file f of a local directory, with memory for one part.
type rig struct {
	t       *testing.T
	service *Service
	dir     string
	store   ufs.Store

	data       []byte
	etag       string
	label      string // of the source
	ignoreETag bool
	garbles    bool // the target, when it is read
}

// labeled is the source's store.
type labeled struct {
	ufs.Store
	ufs.Writer

	r *rig
}

func (l labeled) Current(context.Context, string) (ufs.Info, string, error) {
	return ufs.Info{Tag: l.r.etag}, l.r.label, nil
}

func newRig(t *testing.T, size int) *rig {
	t.Helper()
	r := &rig{t: t, dir: t.TempDir(), data: make([]byte, size)}
	to := &api.UFSMount{Id: targetMount, Uri: "file://" + r.dir, BlockSize: 64 << 20}
	var err error
	r.store, err = localfs.Open(t.Context(), ufs.Config{URI: to.GetUri(), Options: map[string]string{ufs.OptionWrite: ufs.WriteThrough}})
	must.OK(t, err)
	r.service = New(Config{
		Origin: r, Memory: partSize,
		Store: func(_ context.Context, mount uint64) (ufs.Store, func(), error) {
			return map[uint64]ufs.Store{sourceMount: labeled{r: r}, targetMount: r.store}[mount], func() {}, nil
		},
		Source: func(context.Context, uint64) (*api.UFSMount, error) { return &api.UFSMount{Uri: "s3://bucket"}, nil },
		Target: func(context.Context, uint64, bool) (*api.UFSMount, error) { return to, nil },
	})
	r.setVersion(1)
	return r
}

func (r *rig) setVersion(version byte) {
	_, _ = rand.NewChaCha8([32]byte{version}).Read(r.data) // it never fails
	r.etag = hex.EncodeToString(md5Of(r.data))
}

func (r *rig) Read(_ context.Context, req origin.Request, sink origin.Sink) (int64, error) {
	data, e := r.data, req.Extent
	if req.Ticket.MountID == targetMount {
		if data = r.target(); r.garbles {
			data[0]++
		}
	}
	w, err := sink.Open(e)
	if err != nil {
		return 0, err
	}
	defer w.Close()
	return e.Length, w.Write(e.Offset, data[e.Offset:e.End()])
}

func (*rig) Describe(context.Context, *block.Ticket, objmeta.Query) (objmeta.Metadata, error) {
	return "", nil
}

func (r *rig) target() []byte {
	data, err := os.ReadFile(filepath.Join(r.dir, "f"))
	must.OK(r.t, err)
	return data
}

func (r *rig) ticket(mount uint64, tag string) []byte {
	t := &block.Ticket{MountID: mount, Path: "f", Tag: tag, Length: int64(len(r.data)), BlockSize: 64 << 20}
	t.FileID = t.Derive()
	b, err := t.AppendBinary(nil)
	must.OK(r.t, err)
	return b
}

// copy reports whether the file counts as copied by the job. It wants all memory back.
func (r *rig) copy(job string) (bool, error) {
	r.t.Helper()
	f := &file{
		s: r.service, job: job, ignoreETag: r.ignoreETag, pace: admit.NewLoads(1, 1, nil).Join(job, 0), progress: func(int64) {},
		target: &api.CopyTarget{MountId: targetMount, Path: []byte("f")},
	}
	if old, err := r.store.Stat(r.t.Context(), "f"); err == nil {
		f.target.Old = r.ticket(targetMount, old.Tag)
	}
	err := f.copyItem(r.t.Context(), &api.CopyItem{Ticket: r.ticket(sourceMount, r.etag)})
	memory := r.service.memoryOf(targetMount)
	if !memory.TryAcquire(partSize) {
		r.t.Fatal("a part was not freed")
	}
	memory.Release(partSize)
	return f.written, err
}

func (r *rig) wantCopy(job string, want bool) {
	r.t.Helper()
	if copied, err := r.copy(job); err != nil || copied != want || !bytes.Equal(r.target(), r.data) {
		r.t.Fatalf("job %s: copied is %v, want %v and the source's bytes: %v", job, copied, want, err)
	}
}

func TestOnlyAnotherVersionIsCopiedAgain(t *testing.T) {
	r := newRig(t, 1000)
	r.wantCopy("first", true)
	r.wantCopy("first", true) // as under a new leader, which has not counted it
	r.wantCopy("second", false)
	r.setVersion(2)
	r.wantCopy("third", true)
}

func TestDamagedSourceLeavesTheTargetAlone(t *testing.T) {
	for _, size := range []int{1000, maxWhole + 1} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			r := newRig(t, size)
			r.wantCopy("first", true)
			good := r.target()
			r.setVersion(2)
			r.data[size/2]++
			if _, err := r.copy("second"); !errors.Is(err, errs.Corrupt) || !bytes.Equal(r.target(), good) {
				t.Errorf("got %v, want %v and the old copy", err, errs.Corrupt)
			}
			if left, err := os.ReadDir(r.dir); len(left) != 1 {
				t.Errorf("the directory has %v (%v)", left, err)
			}
		})
	}
}

func TestTargetIsReadBack(t *testing.T) {
	r := newRig(t, 1000)
	r.garbles = true
	if _, err := r.copy("first"); !errors.Is(err, errs.Corrupt) {
		t.Errorf("got %v, want %v", err, errs.Corrupt)
	}
}

func TestETagThatIsNoMD5(t *testing.T) {
	r, l := newRig(t, 1000), newLabel("backup")
	l.crc = new(crcUpdate(0, r.data))
	r.etag, r.label = strings.Repeat("a", 32), l.draftID()
	r.wantCopy("restore", true)

	r.etag = strings.Repeat("b", 32)
	r.data[0]++
	for _, r.label = range []string{r.label, ""} {
		if _, err := r.copy("damaged"); !errors.Is(err, errs.Corrupt) {
			t.Errorf("with the label %q: got %v, want %v", r.label, err, errs.Corrupt)
		}
	}
	r.ignoreETag = true
	r.wantCopy("foreign", true)
}
