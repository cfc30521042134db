package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/s3call"
)

const (
	headerPartsCount = "x-amz-mp-parts-count"
	// maxKnownParts bounds the parts whose ranges are cached.
	maxKnownParts = 64 << 10
)

type partKey struct {
	file   block.FileID
	number int
}

// partCache has the ranges of parts of objects. The ETag of an upload fixes them.
type partCache = lru.Cache[partKey, part]

func newPartCache() *partCache {
	c, _ := lru.New[partKey, part](maxKnownParts) // fails for a size below one only
	return c
}

func noSuchPart() error {
	return &apiError{status: http.StatusRequestedRangeNotSatisfiable, code: "InvalidPartNumber", message: "The requested partnumber is not satisfiable"}
}

// partOfObject returns what a request wants of an object.
func (s *Server) partOfObject(ctx context.Context, c *call, f opened, v version) (part, error) {
	if c.query.Get("partNumber") == "" || !strings.Contains(v.etag, "-") || c.r.Header.Get("Range") != "" || f.inS3 && v.size == 0 {
		return choosePart(c, v)
	}
	number, err := partNumber(c)
	if err != nil {
		return part{}, err
	}
	if p, ok := s.parts.Get(partKey{f.Entry().FileID, number}); ok {
		return p, nil
	}
	if !f.inS3 {
		return s.keptPart(ctx, c, f, number)
	}
	return s.serversPart(ctx, c, f, number)
}

// serversPart asks the server where a part lies, and caches that.
func (s *Server) serversPart(ctx context.Context, c *call, f opened, number int) (part, error) {
	v := versionOf(f.Entry())
	reply, err := s.forward(ctx, s3call.Request{Op: s3call.HeadObject, Path: f.Entry().Path, Query: map[string]string{"partNumber": strconv.Itoa(number)}})
	switch count, _ := strconv.Atoi(reply.Header[headerPartsCount]); {
	case reply.Status == http.StatusRequestedRangeNotSatisfiable:
		return part{}, noSuchPart()
	case reply.Status == http.StatusNotFound, err == nil && strings.Trim(reply.Header["etag"], `"`) != f.Entry().Tag:
		return part{}, cmp.Or[error](s.refresh(ctx, f.Entry().Path, client.StatOptions{Fresh: true}), errs.E(errs.Stale, "read", f.Entry().Path, nil))
	case err != nil && !errors.Is(err, errNotForwarded):
		return part{}, err
	case count == 0: // the server does not tell
		return choosePart(c, v)
	default:
		p, err := rangeOfPart(reply.Header, number, count, v.size)
		if err == nil {
			s.parts.Add(partKey{f.Entry().FileID, number}, p)
		}
		return p, err
	}
}

// rangeOfPart reads the answer to a HEAD of a part.
func rangeOfPart(h map[string]string, number, count int, size int64) (part, error) {
	p := part{partial: true, of: count}
	p.length, _ = parseNumber(h["content-length"])
	switch _, err := fmt.Sscanf(h["content-range"], "bytes %d-", &p.off); {
	case number > count:
		return part{}, noSuchPart()
	case err == nil, number == 1:
	case number == count:
		p.off = size - p.length
	default:
		p.off = -1
	}
	if p.off < 0 || p.length > size-p.off {
		return part{}, notImplemented("The under-store does not say where this part lies. Ask for a range instead.")
	}
	p.partial = p.length > 0
	return p, nil
}
