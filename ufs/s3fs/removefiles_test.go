package s3fs

import (
	"crypto/md5"
	"encoding/base64"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

func TestUnlinkTakesOneRequest(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.MinIO), nil) // which ignores conditions on DELETE
	ufstest.Must(t, p.store.Unlink(t.Context(), p.plant(t, "probed", "x"), false))
	file := p.plant(t, "f", "x")
	p.proxy.Reset()
	ufstest.Must(t, p.store.Unlink(t.Context(), file, false))
	if got := p.proxy.Snapshot(); got.Requests() != 1 || got.Delete != 1 {
		t.Errorf("the requests were %+v", got)
	}
	p.WantNames(t, "")

	file = p.plant(t, "f", "old")
	p.inject(t, 1, testenv.Fault{Late: func(deliver func() int) {
		deliver()
		p.plant(t, "f", "made since")
	}})
	err := p.store.Unlink(t.Context(), file, false)
	if p.WantNames(t, "", "f"); err == nil {
		t.Error("the outcome cannot be known")
	}
}

func TestRemoveFilesBelievesOnlyResults(t *testing.T) {
	files := []ufs.Object{{Path: "a", Tag: "1"}, {Path: "b", Tag: "lm:1:1"}, {Path: "c\xff", Tag: "3"}, {Path: "d ", Tag: "4"}}
	const deletedA = "<DeleteResult><Deleted><Key>a</Key></Deleted>"
	for answer, want := range map[string][]bool{
		deletedA + "<Deleted><Key>b</Key></Deleted></DeleteResult>":                      {true, true, false, false},
		deletedA + "<Error><Key>b</Key><Code>AccessDenied</Code></Error></DeleteResult>": {true, false, false, false},
		deletedA + "</DeleteResult>":                                                     {true, false, false, false},
		"<DeleteResult/>":                                                                nil,
		"<Error><Code>InternalError</Code></Error>":                                      nil,
		" ": nil,
		"":  nil,
	} {
		s := fakeStore(t, nil, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // a part of it fails the checks
			sum := md5.Sum(body)
			if r.Header.Get("Content-Md5") != base64.StdEncoding.EncodeToString(sum[:]) || r.Header.Get("X-Amz-Checksum-Crc32") != "" {
				t.Errorf("the headers are %v", r.Header)
			}
			if text := string(body); strings.Count(text, "<Key>") != 2 || strings.Count(text, "<ETag>") != 1 {
				t.Errorf("want a with its ETag, and b, got %s", text)
			}
			w.Write([]byte(answer))
		})
		s.bucket.Writable = true
		got, err := s.RemoveFiles(t.Context(), "", files)
		if want == nil && slices.Contains(got, true) || want != nil && !slices.Equal(got, want) {
			t.Errorf("%q: got %v, %v", answer, got, err)
		}
	}
}
