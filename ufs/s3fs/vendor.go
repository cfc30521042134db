package s3fs

import (
	"encoding/hex"
	"errors"
	"net/http"
	"strings"

	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/internal/errs"
	"millrace/ufs/internal/objstore"
)

// vendor is a server that needs special care. No probe finds these faults, which
// depend on the keys, so it is told by the headers of its answers.
type vendor int32

const (
	anyVendor vendor = iota
	minIO            // see versioned.go
	seaweedFS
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

// CheckName refuses a path that the server would store under another key.
func (v vendor) CheckName(path string) error {
	if v == seaweedFS && strings.Contains(path, `\`) {
		return errs.E(errs.Invalid, "", "", errors.New("SeaweedFS turns a backslash in a name into a slash")).WithHint("choose another name")
	}
	return nil
}

func (v vendor) order() objstore.Order {
	return [...]objstore.Order{anyVendor: objstore.ByteOrder, minIO: objstore.LossyOrder, seaweedFS: objstore.TreeOrder}[v]
}
