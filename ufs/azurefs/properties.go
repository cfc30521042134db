package azurefs

import (
	"context"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"

	"millrace/ufs/internal/objstore"
)

const (
	metaPrefix = "X-Ms-Meta-"
	tierHeader = "X-Ms-Access-Tier"
	tagsHeader = "X-Ms-Tags"
)

// isOnline reports whether a class is a tier whose blobs can be read.
func isOnline(class string) bool { return slices.Contains([]string{"Hot", "Cool", "Cold"}, class) }

// classOf returns ufs.Info.Class for a tier. That of the account is none.
func classOf(tier string, inferred bool) string {
	if inferred || tier == "Hot" {
		return ""
	}
	return tier
}

func parsePolicy(options map[string]string) (http.Header, error) {
	switch class := options["storage_class"]; {
	case class == "":
		return http.Header{}, nil
	case isOnline(class):
		return http.Header{objstore.ClassHeader: {class}}, nil
	default:
		return nil, fmt.Errorf("option storage_class: want Hot, Cool or Cold, not %q", class)
	}
}

// headersOf returns the headers that give a blob its properties. Those that only S3 knows are left out.
func headersOf(properties http.Header) http.Header {
	h := make(http.Header)
	for name := range properties {
		switch v := properties.Get(name); {
		case objstore.IsContentHeader(name):
			h.Set("X-Ms-Blob-"+name, v)
		case name == "Content-Md5":
			h.Set(name, v)
		case name == objstore.TagsHeader:
			h.Set(tagsHeader, v)
		case name == objstore.ClassHeader && isOnline(v):
			h.Set(tierHeader, v)
		case strings.HasPrefix(name, objstore.MetaPrefix): // values must be ASCII, and are signed as they are sent
			h[strings.ToLower(metaPrefix)+escape(name[len(objstore.MetaPrefix):])] = []string{mime.BEncoding.Encode("UTF-8", strings.TrimSpace(v))}
		}
	}
	return h
}

// propertiesOf is the reverse of headersOf, for a response.
func propertiesOf(h http.Header) http.Header {
	properties := make(http.Header)
	for name, values := range h {
		switch {
		case objstore.IsContentHeader(name), name == "Last-Modified", name == "Date":
			properties[name] = values
		case name == aclHeader:
			properties[objstore.ACLHeader] = values
		case name == "X-Ms-Tag-Count":
			properties.Set(objstore.TagsHeader+"-Count", values[0])
		case strings.HasPrefix(name, metaPrefix):
			properties.Set(objstore.MetaPrefix+unescape(name[len(metaPrefix):]), values[0])
		}
	}
	if class := classOf(h.Get(tierHeader), h.Get(tierHeader+"-Inferred") == "true"); class != "" {
		properties.Set(objstore.ClassHeader, class)
	}
	return properties
}

// escape makes the name of metadata an identifier, as Azure demands: "a-b" becomes "a_x2d_b".
func escape(name string) string {
	var b strings.Builder
	name = strings.ToLower(name)
	for i, c := range []byte(name) {
		if _, escaped := escapedAt(name[i:]); 'a' <= c && c <= 'z' || i > 0 && '0' <= c && c <= '9' || c == '_' && !escaped {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "_x%02x_", c)
		}
	}
	return b.String()
}

func unescape(name string) string {
	var b strings.Builder
	for name = strings.ToLower(name); name != ""; name = name[1:] {
		c, escaped := escapedAt(name)
		if escaped && len(name) >= len("_x2d_") && name[4] == '_' {
			name = name[4:]
		} else {
			c = name[0]
		}
		b.WriteByte(c)
	}
	return b.String()
}

// escapedAt returns the byte of a text that begins like "_x2d".
func escapedAt(text string) (byte, bool) {
	if len(text) < len("_x2d") || text[:2] != "_x" {
		return 0, false
	}
	c, err := strconv.ParseUint(text[2:4], 16, 8)
	return byte(c), err == nil
}

// Inherit implements objstore.Inheritor.
func (b *bucket) Inherit(ctx context.Context, key string, properties http.Header, whole, tagged bool, _ objstore.Request) error {
	if !whole || !tagged {
		return nil
	}
	found, _, err := call(ctx, b.http.Retry, nil, func(ctx context.Context) (blob.GetTagsResponse, error) { return b.blob(key).GetTags(ctx, nil) }) //nolint:bodyclose // the SDK has
	all := make(url.Values)
	for _, tag := range found.BlobTagSet {
		all.Set(value(tag.Key), value(tag.Value))
	}
	if len(all) > 0 {
		properties.Set(objstore.TagsHeader, objstore.EncodeQuery(all))
	}
	return err
}
