package main

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/internal/must"
	"millrace/internal/testenv"
)

func TestEveryAnswerIsCut(t *testing.T) {
	c := newCutter()
	for _, tc := range []struct {
		method, target, source string
		cuts                   int
	}{
		{"PUT", "/b/k", "b/from", 10},
		{"PUT", "/b/k?uploadId=1&partNumber=1", "b/from", 10},
		{"POST", "/b/k?uploadId=1", "", 10},
		{"PUT", "/b/k", "", 3},
		{"PUT", "/b/k?uploadId=1&partNumber=1", "", 6},
		{"DELETE", "/b/k", "", 3},
		{"GET", "/b/k", "", 0},
	} {
		r, cuts := httptest.NewRequestWithContext(t.Context(), tc.method, tc.target, nil), 0
		r.Header.Set("X-Amz-Copy-Source", tc.source)
		for range 30 {
			if f := c.decide(r, ""); f.Blank || f.LoseAnswer {
				cuts++
			}
		}
		if cuts != tc.cuts {
			t.Errorf("%+v: %d answers were cut", tc, cuts)
		}
	}
	var out strings.Builder
	if c.print(&out); strings.Contains(out.String(), " 0 x") {
		t.Error(out.String())
	}
}

// liar writes to the bucket directly. It confirms one kind of change without storing it.
type liar struct {
	s3    *testenv.S3Process
	files map[string][]byte
	loses string
}

func (l *liar) put(ctx context.Context, how, path string, data []byte) (err error) {
	if l.files[path] = data; how != l.loses {
		_, err = l.s3.PutObject(ctx, bucket, path[1:], bytes.NewReader(data))
	}
	return err
}

func (l *liar) write(ctx context.Context, path string, data []byte, off int64, keep bool) error {
	if !keep {
		return l.put(ctx, "write", path, data)
	}
	old := l.files[path]
	return l.put(ctx, "change", path, slices.Concat(old[:off], data, old[min(int(off)+len(data), len(old)):]))
}

func (l *liar) rename(ctx context.Context, from, to string) error {
	how := "rename"
	if l.files[to] != nil {
		how = "rename over a file"
	}
	return errors.Join(l.put(ctx, how, to, l.files[from]), l.remove(ctx, from))
}

func (l *liar) remove(ctx context.Context, path string) error {
	_, err := l.s3.Client().DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: new(bucket), Key: new(path[1:])})
	return err
}

func TestLostChangesAreFound(t *testing.T) {
	testenv.Require(t, testenv.S3Server)
	server, err := testenv.LaunchS3(context.WithoutCancel(t.Context()), t.TempDir())
	must.OK(t, err)
	defer func() { must.OK(t, server.Stop()) }()
	must.OK(t, server.CreateBucket(t.Context(), bucket))
	w := &world{s3: server}
	for _, loses := range []string{"nothing", "write", "change", "rename", "rename over a file"} {
		r := &writer{name: loses, way: &liar{server, map[string][]byte{}, loses}, s3: server, files: map[string][]version{}}
		rng := rand.New(rand.NewPCG(1, 0))
		var found error
		for n := 0; n < 60 && found == nil; n++ {
			paths, err := r.change(t.Context(), rng, false)
			must.OK(t, err)
			found = w.compare(t.Context(), r, paths)
		}
		if errors.Is(found, errWrong) == (loses == "nothing") {
			t.Errorf("the store loses %s: got %v", loses, found)
		}
	}
}
