package s3

import (
	"iter"
	"net/http"
	"slices"
	"strings"

	"millrace/internal/objmeta"
	"millrace/internal/s3call"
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
			return cannotHonor(name)
		}
	}
	return nil
}

// isHonored reports whether a write with this header does what its sender expects, at least in S3.
func isHonored(name, value string) bool {
	switch {
	case value == "":
		return true
	case name == "x-amz-acl":
		return value == "private" || value == "bucket-owner-full-control"
	case name == "content-range":
		return false
	}
	return s3call.IsWriteOption(name) || !slices.ContainsFunc([]string{
		"server-side-encryption", "copy-source-server-side-encryption", "grant-", "object-lock-",
		"write-offset-bytes", "if-match-", "expected-bucket-owner", "source-expected-bucket-owner",
	}, func(feature string) bool { return strings.HasPrefix(name, amzPrefix+feature) })
}

func cannotHonor(name string) error {
	return notImplemented("Millrace's S3 gateway cannot do what the header " + headerText(name) + " asks for. " + askDirectly)
}

// headersOf yields the headers of a request by names in lower case, without what belongs to the
// framing of its body.
func headersOf(h http.Header) iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		for name, values := range h {
			name, value := strings.ToLower(name), strings.Join(values, ",")
			if name == "content-encoding" {
				isChunked := func(e string) bool { return strings.TrimSpace(e) == "aws-chunked" }
				value = strings.TrimSpace(strings.Join(slices.DeleteFunc(strings.Split(value, ","), isChunked), ","))
			}
			if (value != "" || strings.HasPrefix(name, metaPrefix)) && !yield(name, value) {
				return
			}
		}
	}
}

// isDescription reports whether a header describes an object's content, so that a copy takes it
// over. The other options of a write say how the object is kept.
func isDescription(name string) bool {
	return objmeta.IsProperty(name) && (!strings.HasPrefix(name, amzPrefix) || strings.HasPrefix(name, metaPrefix))
}

// keptHeaders returns the headers that are stored with an object. Outside of S3, an option such as
// encryption is refused.
func keptHeaders(h http.Header, inS3 bool) (map[string]string, error) {
	kept, size := map[string]string{"content-type": defaultType}, 0
	for name, value := range headersOf(h) {
		if !s3call.IsWriteOption(name) {
			continue
		}
		if !inS3 && !isDescription(name) && (name != "x-amz-storage-class" || value != standardClass) {
			return nil, cannotHonor(name)
		}
		kept[name] = value
		if own, ok := strings.CutPrefix(name, metaPrefix); ok {
			size += len(own) + len(value)
		}
	}
	if size > maxMetadata {
		return nil, invalid("MetadataTooLarge", "Your metadata headers exceed the maximum allowed metadata size")
	}
	return kept, nil
}
