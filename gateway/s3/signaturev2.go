package s3

import (
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Version 2 of the signature is accepted in URLs alone: boto3 presigns with it by default in older
// regions, although it signs its own requests with version 4.

// signedV2 is what such a URL has signed.
type signedV2 struct {
	text    string // the string to sign
	expires int64  // in Unix seconds
}

func (v *signedV2) checkTime(now time.Time) error {
	if now.Unix() > v.expires {
		return denied("Request has expired")
	}
	return nil
}

// isSignatureV2Parameter reports whether a parameter belongs to such a signature. boto3 repeats
// the signed headers in the query.
func isSignatureV2Parameter(name string) bool {
	return name == "AWSAccessKeyId" || name == "Signature" || name == "Expires" || name == "content-type" || name == "content-md5"
}

// isSignedV2 reports whether a parameter is a part of the resource that is signed.
func isSignedV2(name string) bool {
	switch name {
	case "attributes":
		return false // clients leave it out; it shows nothing that a GET of the object does not
	case "delete", "location", "partNumber", "restore", "versionId":
		return true
	default:
		return isSubresource(name) || strings.HasPrefix(name, "response-")
	}
}

// presignedV2 reads the signature in the query of a URL.
func presignedV2(r *http.Request, t *target) (signature, error) {
	s := signature{accessKey: t.query.Get("AWSAccessKeyId"), value: t.query.Get("Signature"), payload: unsignedPayload}
	expires, err := strconv.ParseInt(t.query.Get("Expires"), 10, 64)
	if err != nil || s.accessKey == "" || s.value == "" {
		return s, denied("Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters")
	}
	lines := []string{r.Method, r.Header.Get("Content-Md5"), r.Header.Get("Content-Type"), t.query.Get("Expires")}
	signed := amzHeaders(r, t)
	s.headers = slices.Sorted(maps.Keys(signed))
	for _, name := range s.headers {
		lines = append(lines, name+":"+strings.Join(signed[name], ","))
	}
	s.v2 = &signedV2{text: strings.Join(append(lines, resourceV2(r, t)), "\n"), expires: expires}
	return s, nil
}

// amzHeaders returns S3's own headers, with those in the query: a write takes them for headers.
func amzHeaders(r *http.Request, t *target) map[string][]string {
	all := make(map[string][]string)
	for name, values := range r.Header {
		if name = strings.ToLower(name); strings.HasPrefix(name, amzPrefix) {
			all[name] = slices.Clone(values)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.query)) {
		if lower := strings.ToLower(name); strings.HasPrefix(lower, amzPrefix) && r.Header.Get(lower) == "" {
			all[lower] = append(all[lower], t.query[name]...)
		}
	}
	return all
}

// resourceV2 returns the bucket, the key as it was sent, and the subresources.
func resourceV2(r *http.Request, t *target) string {
	resource, and := r.URL.EscapedPath(), "?"
	if t.inHost {
		resource = "/" + t.bucket + resource
	}
	for _, name := range slices.Sorted(maps.Keys(t.query)) {
		if !isSignedV2(name) {
			continue
		}
		resource, and = resource+and+name, "&"
		if value := t.query.Get(name); value != "" {
			resource += "=" + value
		}
	}
	return resource
}
