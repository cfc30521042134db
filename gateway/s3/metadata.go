package s3

import (
	"context"
	"net/http"
	"strings"

	"millrace/client"
	"millrace/internal/objmeta"
)

const (
	// defaultType is what S3 says of an object that was put without a Content-Type.
	defaultType   = "binary/octet-stream"
	standardClass = "STANDARD"
	// The tree keeps this and headerTagging for the upload. S3 does not return them.
	headerSSEContext = "x-amz-server-side-encryption-context"
)

// metadata returns the headers that are stored with an object.
func (f opened) metadata(ctx context.Context, o client.MetadataOptions) (map[string]string, error) {
	if d, ok := f.File.(describer); ok && f.described {
		return d.Metadata(ctx, o)
	}
	return nil, nil //nolint:nilnil // it has none
}

func (c *call) wantsChecksums() bool { return c.r.Header.Get("X-Amz-Checksum-Mode") == "ENABLED" }

// setMetadata gives the answer the headers of an object. whole says that it is about all its bytes.
func (c *call) setMetadata(ctx context.Context, f opened, whole bool) error {
	checksums := whole && c.wantsChecksums()
	// SDKs ask for checksums with each GET, and can do without them.
	all, err := f.metadata(ctx, client.MetadataOptions{Checksums: checksums && c.op == opHeadObject})
	if err != nil {
		return err
	}
	for name := range all {
		if !checksums && strings.HasPrefix(name, objmeta.ChecksumPrefix) || name == headerTagging || name == headerSSEContext {
			delete(all, name)
		}
	}
	if c.setHeaders(all); all["content-type"] == "" {
		c.w.Header()["Content-Type"] = []string{defaultType}
	}
	return nil
}

// setHeaders sets headers whose names are in lower case. S3's own stay so: clients take the names
// of user metadata from them.
func (c *call) setHeaders(all map[string]string) {
	h := c.w.Header()
	for name, value := range all {
		switch {
		case name == "etag":
			name = "ETag"
		case !strings.HasPrefix(name, amzPrefix):
			name = http.CanonicalHeaderKey(name)
		}
		h[name] = []string{value}
	}
}
