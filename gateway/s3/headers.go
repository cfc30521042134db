package s3

import (
	"net/http"
	"slices"
	"strings"
)

const (
	amzPrefix  = "x-amz-"
	metaPrefix = "x-amz-meta-"
	// maxMetadata bounds the names and values of user metadata together, as with S3.
	maxMetadata = 2 << 10
)

// checkWriteHeaders refuses a write whose headers are unsigned or ask for an unsupported feature.
// It adds the headers that a presigned URL carries in its query.
func (c *call) checkWriteHeaders() error {
	h := c.r.Header
	for name := range h {
		// Else the holder of a presigned PUT could make it a copy of whatever its signer may read.
		name = strings.ToLower(name)
		if strings.HasPrefix(name, amzPrefix) && name != "x-amz-content-sha256" && name != "x-amz-date" && !slices.Contains(c.sig.headers, name) {
			e := denied("There were headers present in the request which were not signed")
			e.details = []detail{{"HeadersNotSigned", name}}
			return e
		}
	}
	if digest := h.Get("X-Amz-Content-Sha256"); digest != "" && c.sig.payload == unsignedPayload {
		c.sig.payload = digest // of a presigned request
	}
	for name, values := range c.query {
		name = strings.ToLower(name)
		// The SDK for JavaScript signs a URL with the checksum of the body that it does not have.
		ofNothing := name == sumCRC32.header() && values[0] == "AAAAAA=="
		if strings.HasPrefix(name, amzPrefix) && h.Get(name) == "" && !ofNothing {
			h.Set(name, values[0])
		}
	}
	for name, values := range h {
		if name = strings.ToLower(name); !isHonored(name, values[0]) {
			return notImplemented("Millrace's S3 gateway cannot do what the header " + headerText(name) + " asks for. " + askDirectly)
		}
	}
	return nil
}

// isHonored reports whether a write with this header does what its sender expects.
func isHonored(name, value string) bool {
	switch {
	case value == "":
		return true
	case name == "x-amz-acl":
		return value == "private" || value == "bucket-owner-full-control"
	case name == "x-amz-storage-class":
		return value == "STANDARD"
	case name == "x-amz-tagging", name == "content-range":
		return false
	}
	return !slices.ContainsFunc([]string{
		"server-side-encryption", "copy-source-server-side-encryption", "grant-", "object-lock-",
		"website-redirect-location", "write-offset-bytes", "if-match-", "expected-bucket-owner", "source-expected-bucket-owner",
	}, func(feature string) bool { return strings.HasPrefix(name, amzPrefix+feature) })
}

// keptHeaders returns the headers that are stored with an object.
func keptHeaders(h http.Header) (map[string]string, error) {
	kept, size := map[string]string{}, 0
	for name, values := range h {
		value := strings.Join(values, ",")
		switch name = strings.ToLower(name); name {
		case "content-encoding":
			isChunked := func(e string) bool { return strings.TrimSpace(e) == "aws-chunked" }
			if value = strings.TrimSpace(strings.Join(slices.DeleteFunc(strings.Split(value, ","), isChunked), ",")); value != "" {
				kept[name] = value
			}
		case "content-type", "content-language", "content-disposition", "cache-control", "expires":
			kept[name] = value
		default:
			if own, ok := strings.CutPrefix(name, metaPrefix); ok {
				kept[name] = value
				size += len(own) + len(value)
			}
		}
	}
	if size > maxMetadata {
		return nil, invalid("MetadataTooLarge", "Your metadata headers exceed the maximum allowed metadata size")
	}
	return kept, nil
}
