package writes

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"millrace/api"
	"millrace/block"
	"millrace/ufs"
)

// evenServer takes only uploads whose parts have one size, as R2 does. It keeps no bytes.
type evenServer struct {
	ufs.Uploader

	says bool // it is known for that

	mu       sync.Mutex
	uploads  int
	complete int64
}

func (e *evenServer) Begin(_ context.Context, d ufs.Draft) (ufs.Upload, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.uploads++
	return ufs.Upload{Draft: d, ID: "id", EqualParts: e.says}, nil
}

func (*evenServer) PutPart(_ context.Context, _ ufs.Upload, _ int, _ io.ReaderAt, size int64) (string, error) {
	return strconv.FormatInt(size, 10), nil
}

func (*evenServer) CopyPart(_ context.Context, _ ufs.Upload, _ int, _ ufs.Object, e block.Extent) (string, error) {
	return strconv.FormatInt(e.Length, 10), nil
}

func (*evenServer) Abort(context.Context, ufs.Upload) error { return nil }

func (e *evenServer) Complete(_ context.Context, _ ufs.Upload, _ string, receipts []string, size int64) (ufs.Info, error) {
	if len(slices.Compact(receipts[:len(receipts)-1])) > 1 || len(receipts) > 10_000 {
		return ufs.Info{}, ufs.ErrUploadLost
	}
	e.complete = size
	return ufs.Info{Tag: "new", Size: size}, nil
}

func TestPartsOfOneSize(t *testing.T) {
	for _, tc := range []struct {
		size        int64
		early, says bool // a part is sent before the size is known
		uploads     int
	}{
		{63 << 30, false, false, 1},
		{63 << 30, true, true, 1},
		{63 << 30, true, false, 2},
		{200 << 30, true, true, 2},
	} {
		withCapacity(t, 2*smallPart, func(t *testing.T, r *rig) {
			t.Helper()
			server := &evenServer{says: tc.says}
			r.parts = server
			first := "x"
			if tc.early {
				first = strings.Repeat("x", smallPart)
			}
			r.says(errors.Join(
				r.write("a", first),
				r.once("a", &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_TRUNCATE, Number: 2, Offset: tc.size}, ""),
				r.commitBy(&api.DraftRequest{Op: api.DraftOp_DRAFT_OP_COMMIT, Number: 2}, false)), "")
			if server.complete != tc.size || server.uploads > tc.uploads {
				t.Errorf("%+v: %d bytes in %d uploads", tc, server.complete, server.uploads)
			}
		})
	}
}
