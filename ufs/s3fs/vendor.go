package s3fs

import (
	"context"
	"encoding/hex"
	"errors"
	"net/http"
	"slices"
	"strings"

	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/internal/errs"
)

// vendor is a server that needs special care. No probe finds these faults, which
// depend on the keys, so it is told by the headers of its answers.
type vendor int32

const (
	anyVendor vendor = iota
	minIO            // see versioned.go, and resumesFlat
	seaweedFS        // see treeorder.go
)

// vendorOfAnswer is vendorOf for an answer of the SDK.
func vendorOfAnswer(m middleware.Metadata) vendor {
	if raw, ok := awsmiddleware.GetRawResponse(m).(*smithyhttp.Response); ok {
		return vendorOf(raw.Header)
	}
	return anyVendor
}

func vendorOf(h http.Header) vendor {
	// A reverse proxy replaces Server, but not MinIO's host ID, which is a SHA-256 in hex.
	id, err := hex.DecodeString(h.Get("X-Amz-Id-2"))
	switch server := h.Get("Server"); {
	case strings.HasPrefix(server, "MinIO"), err == nil && len(id) == 32:
		return minIO
	case strings.HasPrefix(server, "SeaweedFS"):
		return seaweedFS
	default:
		return anyVendor
	}
}

// takes refuses a path that the server would store under another key.
func (v vendor) takes(path string) error {
	if v == seaweedFS && strings.Contains(path, `\`) {
		return errs.E(errs.Invalid, "", "", errors.New("SeaweedFS turns a backslash in a name into a slash")).WithHint("choose another name")
	}
	return nil
}

// resumesFlat reports whether a listing of dir without a delimiter may start behind After. If a
// directory on the way there has a neighbor that sorts just before it, as "a.b/" does before
// "a/", MinIO counts the neighbor's keys against the page, and leaves out as many silently.
func (l *listing) resumesFlat(ctx context.Context, dir string) bool {
	s := l.store
	above := s.dirKey(dir)
	rest, within := strings.CutPrefix(s.key(l.opts.After), above)
	for l.vendor == minIO && within {
		var name string
		if name, rest, within = strings.Cut(rest, "/"); !within {
			break
		}
		p, err := s.listNames(ctx, s.listInput(above+name, "/", s.pageSize))
		if above += name + "/"; err != nil {
			return false // the next request tells what is wrong
		}
		if _, known := p.holds(above); !known || slices.ContainsFunc(p.prefixes, func(other string) bool { return other < above }) {
			return false
		}
	}
	return true
}

// learnVendor reports whether a page shows that the listing has to begin again.
func (l *listing) learnVendor(p *page) bool {
	if l.vendor != anyVendor || p.vendor == anyVendor {
		return false
	}
	l.vendor = p.vendor
	l.store.vendor.Store(int32(p.vendor))
	return p.vendor == seaweedFS || l.opts.Recursive && l.opts.After != ""
}
