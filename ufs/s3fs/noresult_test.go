package s3fs

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"millrace/block"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
	"millrace/ufs/ufstest"
)

// The objects are those of another program, which have no draft ID to tell them by.
func TestAnswerWithoutResultIsNoSuccess(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	for _, plainCopies := range []bool{false, true} {
		for name, change := range p.changes(t) {
			old := p.plant(t, name, "old")
			p.inject(t, 100, testenv.Fault{Blank: true})
			if _, err := change(old); !errors.Is(err, errs.Unavailable) || !errors.Is(err, ufs.ErrUnconfirmed) {
				t.Errorf("%s, with plain copies %t: %v", name, plainCopies, err)
			}
			p.Want(t, old, "old")
			if _, err := p.Stat(t.Context(), "source"); err != nil && name == "rename" {
				t.Errorf("the source is gone: %v", err)
			}
		}
		p.store.bucket.probes[objstore.Copies].can = abilities{Abilities: objstore.Exact()} // as on Amazon
	}

	u, old := p.begin(t, "f"), p.plant(t, "f", "old")
	p.proxy.Inject(func(_ *http.Request, op string) testenv.Fault { return testenv.Fault{Blank: op == testenv.OpPut} })
	_, begin := p.store.Begin(t.Context(), ufstest.NewDraft("f"))
	_, part := p.store.PutPart(t.Context(), u, 1, strings.NewReader("x"), 1)
	_, copied := p.store.CopyPart(t.Context(), u, 1, ufs.Object{Path: "f", Tag: old.Tag, Length: 3}, block.Extent{Length: 3})
	_, mkdir := p.Mkdir(t.Context(), "dir", attr.Change{})
	for i, err := range []error{begin, part, copied, mkdir} {
		if !errors.Is(err, errs.Unavailable) {
			t.Errorf("request %d: %v", i, err)
		}
	}
}

// Each request of the probe fails once, and it finds what it finds without that.
func TestProbeOutlastsLostRequests(t *testing.T) {
	t.Parallel()
	server := shared.Server(t, testenv.S3Server)
	probe := func(f testenv.Fault) (found []abilities) {
		p := newProxied(t, server, nil)
		var mu sync.Mutex
		repeated := make(map[string]bool)
		p.proxy.Inject(func(r *http.Request, op string) testenv.Fault {
			mu.Lock()
			defer mu.Unlock()
			request := strings.Join([]string{r.Method, r.URL.String(), r.Header.Get("If-Match"), r.Header.Get("If-None-Match")}, " ")
			if op != testenv.OpPut && op != testenv.OpDelete || repeated[request] {
				return testenv.Fault{}
			}
			repeated[request] = true
			return f
		})
		if warnings, err := p.Probe(t.Context()); err != nil || len(warnings) > 0 {
			t.Errorf("with %+v: %q, %v", f, warnings, err)
		}
		for _, probe := range p.store.bucket.probes {
			found = append(found, probe.can)
		}
		return found
	}
	want := probe(testenv.Fault{})
	for _, f := range []testenv.Fault{{Disconnect: true}, {LoseAnswer: true}, {Blank: true}} {
		if got := probe(f); !slices.Equal(got, want) {
			t.Errorf("with %+v the probe finds %+v, want %+v", f, got, want)
		}
	}
}

// A writer's first part waits for this probe.
func TestProbeOfUploadsOverlapsItsRequests(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	const atOnce = 5 // on the trial object, two missing ones, the source of copies and the marked upload
	var begun atomic.Int64
	all := make(chan struct{})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	p.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method != http.MethodPost || !r.URL.Query().Has("uploads") {
			return testenv.Fault{}
		}
		switch n := begun.Add(1) - 1; { // the first one finds the checksum for the others
		case n == atOnce:
			close(all)
		case n > 0:
			select {
			case <-all:
			case <-ctx.Done():
			}
		}
		return testenv.Fault{}
	})
	if can, err := p.store.bucket.probes[objstore.Uploads].get(ctx); err != nil || !can.GuardsPartCopies() || !can.marks {
		t.Errorf("the probe finds %+v, %v", can, err)
	}
	p.wantLeft(t, 0, 0)
}

func TestServerWithoutPartCopies(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	p.store.bucket.WholeLimit = minPart
	p.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.URL.Query().Has("partNumber") && r.Header.Get(copySourceHeader) != "" {
			return testenv.Fault{Status: http.StatusBadRequest, Code: "InvalidArgument"}
		}
		return testenv.Fault{}
	})
	data := ufstest.Text(1, minPart+1)
	moved, err := p.Rename(t.Context(), p.plant(t, "from", data), ufstest.NewDraft("to"), ufs.Absent)
	ufstest.Must(t, err)
	p.Want(t, moved, data)
	_, err = p.store.CopyPart(t.Context(), p.begin(t, "to"), 1, ufs.Object{Path: "to", Tag: moved.Tag, Length: moved.Size}, block.Extent{Length: minPart})
	if said, _ := p.Probe(t.Context()); !errors.Is(err, errs.Unsupported) || !strings.Contains(strings.Join(said, ""), "UploadPartCopy") {
		t.Errorf("CopyPart: %v; Probe says %q", err, said)
	}
}
