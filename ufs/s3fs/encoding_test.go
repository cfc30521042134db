package s3fs

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// gunzip answers with an object that is stored compressed, as front ends do: as it
// is to who takes gzip, unless none is true, and else decompressed.
func gunzip(t *testing.T, stored, plain []byte, chunked, always bool) http.HandlerFunc {
	t.Helper()
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("list-type") {
			fmt.Fprint(w, "<ListBucketResult></ListBucketResult>")
			return
		}
		if !always && strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
			w.Header().Set("Content-Encoding", "gzip")
			if r.Method == http.MethodHead {
				w.Header().Set("ETag", `"v"`)
				w.Header().Set("Content-Length", strconv.Itoa(len(stored)))
				return
			}
			answerObject(w, r, `"v"`, stored)
			return
		}
		w.Header().Set("ETag", `"v"`)
		if !chunked {
			w.Header().Set("Content-Length", strconv.Itoa(len(plain)))
			w.Header().Set("X-Goog-Stored-Content-Encoding", "gzip")
		}
		if r.Method == http.MethodHead {
			return
		}
		w.WriteHeader(http.StatusOK) // to a part as well
		if chunked {
			w.(http.Flusher).Flush()
		}
		w.Write(plain)
	}
}

// TestStoredCompressed reads objects with Content-Encoding: gzip behind front ends
// that decompress them.
func TestStoredCompressed(t *testing.T) {
	for _, size := range []int{3, 100_000} { // one is longer when it is compressed
		plain := bytes.Repeat([]byte("x"), size)
		var buf bytes.Buffer
		z := gzip.NewWriter(&buf)
		if _, err := z.Write(plain); err != nil {
			t.Fatal(err)
		}
		if err := z.Close(); err != nil {
			t.Fatal(err)
		}
		stored := buf.Bytes()
		obj := ufs.Object{Path: "k", Tag: "v", Length: int64(len(stored))}
		whole, part := block.Extent{Length: obj.Length}, block.Extent{Offset: 10, Length: 10}
		for _, chunked := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d bytes, chunked %v", size, chunked), func(t *testing.T) {
				var c counts
				s := fakeStore(t, &c, gunzip(t, stored, plain, chunked, false))
				for range 2 {
					for _, e := range []block.Extent{whole, part} {
						got, err := readAll(t, s, obj, e)
						if err != nil || !bytes.Equal(got, stored[e.Offset:e.End()]) {
							t.Errorf("%v: %d bytes, %v", e, len(got), err)
						}
					}
				}
				if n := c.get.Load(); n != 5 {
					t.Errorf("%d requests for 4 reads", n)
				}
				for _, s := range []*Store{s, fakeStore(t, nil, gunzip(t, stored, plain, chunked, false))} {
					if info, err := s.Stat(t.Context(), "k"); err != nil || info.Size != obj.Length || info.Tag != "v" {
						t.Errorf("%+v, %v", info, err)
					}
				}

				c = counts{}
				s = fakeStore(t, &c, gunzip(t, stored, plain, chunked, true))
				for _, e := range []block.Extent{whole, part} {
					_, err := readAll(t, s, obj, e)
					if !errors.Is(err, errs.Unsupported) {
						t.Fatalf("%v: got %v", e, err)
					}
					checkMessage(t, err, "s3://bucket/k", "Content-Encoding", "no-transform")
				}
				if n := c.get.Load(); n != 4 {
					t.Errorf("%d requests for 2 reads that are refused", n)
				}
				if _, err := s.Stat(t.Context(), "k"); !errors.Is(err, errs.Unsupported) {
					t.Errorf("got %v", err)
				}
			})
		}
	}
}

// TestCompressedOnTheWay has a front end that compresses for who takes gzip, and
// for whom an under-store must not go on to ask for it.
func TestCompressedOnTheWay(t *testing.T) {
	data := []byte("data")
	s := fakeStore(t, nil, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Accept-Encoding") == asItIs {
			answerObject(w, r, `"v"`, data)
			return
		}
		w.Header().Set("ETag", `W/"v"`)
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		defer z.Close()
		_, _ = io.Copy(z, bytes.NewReader(data)) // the reader may be gone
	})
	s.bucket.gzip.Store(true)
	for range 2 {
		if err := getAll(t, s); err != nil {
			t.Error(err)
		}
	}
	if s.bucket.gzip.Load() {
		t.Error("it goes on to ask for gzip")
	}
}
