package s3

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"millrace/internal/security"
)

const (
	algorithm = "AWS4-HMAC-SHA256"
	timeStamp = "20060102T150405Z"
	// maxSkew is how far the clocks may be apart.
	maxSkew = 15 * time.Minute
	// maxExpires is how long a presigned URL may be good for, in seconds.
	maxExpires      = 7 * 24 * 60 * 60
	unsignedPayload = "UNSIGNED-PAYLOAD"
	emptyPayload    = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

	useKey = "use a key of gateway.s3.credentials_file or, with security on, of `millrace tokens create NAME --s3`."
)

// signature is what a request says of its signature.
type signature struct {
	accessKey string
	scope     []string // date, region, service, "aws4_request"
	headers   []string // the names of those that are signed, as they were sent
	value     string
	time      string
	expires   time.Duration // of a presigned URL; 0: the signature is in a header
	payload   string
	key       []byte // that made it, once it is verified
	// v2 is set for a URL that is presigned by version 2, which has no scope, time or key.
	v2 *signedV2
}

// check returns the signature of a request, and refuses one that is not signed with one of the
// keys. Its body is compared with the signature when it is read (payload.go).
func (k *keys) check(r *http.Request, t *target, now time.Time) (*signature, error) {
	s, err := findSignature(r, t)
	if err != nil {
		return nil, err
	}
	if err := s.checkTime(now); err != nil {
		return nil, err
	}
	secret, known := k.secret(s.accessKey)
	if !known {
		return nil, unknownKey()
	}
	if s.v2 == nil {
		err = s.verify(security.S3SigningKey(secret, s.day(), s.region()), r, t.query)
	} else if !security.IsS3SignatureV2(secret, s.v2.text, s.value) {
		err = wrongSignature()
	}
	if err != nil {
		return nil, err
	}
	return &s, nil
}

func unknownKey() error {
	return &apiError{
		status: http.StatusForbidden, code: "InvalidAccessKeyId",
		message: "The AWS Access Key Id you provided does not exist in our records, or is revoked or expired. " +
			"This is Millrace's gateway, which has keys of its own: " + useKey,
	}
}

func (s *signature) day() string    { return s.scope[0] }
func (s *signature) region() string { return s.scope[1] }

// checkTime refuses a signature that does not hold now.
func (s *signature) checkTime(now time.Time) error {
	if s.v2 != nil {
		return s.v2.checkTime(now)
	}
	signed, err := time.Parse(timeStamp, s.time)
	if err != nil || s.day() != s.time[:len("20060102")] {
		return denied("AWS authentication requires a valid Date or x-amz-date header")
	}
	switch {
	case s.expires == 0 && now.Sub(signed).Abs() > maxSkew, signed.Sub(now) > maxSkew:
		return &apiError{
			status: http.StatusForbidden, code: "RequestTimeTooSkewed",
			message: "The difference between the request time and the current time is too large.",
			details: []detail{
				{"RequestTime", s.time},
				{"ServerTime", now.UTC().Format(time.RFC3339)},
				{"MaxAllowedSkewMilliseconds", strconv.FormatInt(maxSkew.Milliseconds(), 10)},
			},
		}
	case s.expires > 0 && now.Sub(signed) > s.expires:
		return denied("Request has expired")
	}
	return nil
}

// verify refuses a request that was not signed with a signing key.
func (s *signature) verify(key []byte, r *http.Request, query url.Values) error {
	want := s.compute(key, canonical(r, query, s))
	if !hmac.Equal([]byte(want), []byte(s.value)) {
		return wrongSignature()
	}
	s.key = key
	return nil
}

func wrongSignature() error {
	return &apiError{
		status: http.StatusForbidden, code: "SignatureDoesNotMatch",
		message: "The request signature we calculated does not match the signature you provided. Check your key and signing method.",
	}
}

// findSignature reads the signature in the header Authorization, or that of a presigned URL.
func findSignature(r *http.Request, t *target) (s signature, err error) {
	query := t.query
	if query.Has("X-Amz-Algorithm") || query.Has("X-Amz-Signature") {
		return presigned(query)
	}
	text := r.Header.Get("Authorization")
	switch {
	case query.Has("Signature"):
		return presignedV2(r, t)
	case strings.HasPrefix(text, "AWS "):
		return s, invalid(codeInvalidRequest, "The authorization mechanism you have provided is not supported. Please use "+algorithm+", which clients call signature version 4 (s3v4).")
	case text == "":
		return s, denied("The gateway wants signed requests: " + useKey)
	}
	fields, ok := strings.CutPrefix(text, algorithm)
	if !ok {
		return s, invalid(codeInvalidRequest, "The authorization mechanism you have provided is not supported. Please use "+algorithm+".")
	}
	var credential, headers string
	for field := range strings.SplitSeq(fields, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(field), "=")
		switch name {
		case "Credential":
			credential = value
		case "SignedHeaders":
			headers = value
		case "Signature":
			s.value = value
		}
	}
	s.time, s.payload = r.Header.Get("X-Amz-Date"), r.Header.Get("X-Amz-Content-Sha256")
	if s.time == "" {
		if date, err := http.ParseTime(r.Header.Get("Date")); err == nil {
			s.time = date.UTC().Format(timeStamp)
		}
	}
	if s.payload == "" {
		s.payload = emptyPayload
	}
	if !s.complete(credential, headers) {
		return s, invalid("AuthorizationHeaderMalformed", "The authorization header you provided is invalid.")
	}
	return s, nil
}

// presigned reads the signature in the query of a URL.
func presigned(query url.Values) (s signature, err error) {
	seconds, err := strconv.Atoi(query.Get("X-Amz-Expires"))
	s.value, s.time, s.payload = query.Get("X-Amz-Signature"), query.Get("X-Amz-Date"), unsignedPayload
	if p := query.Get("X-Amz-Content-Sha256"); p != "" {
		s.payload = p
	}
	s.expires = time.Duration(seconds) * time.Second
	if err != nil || seconds < 1 || seconds > maxExpires || query.Get("X-Amz-Algorithm") != algorithm ||
		!s.complete(query.Get("X-Amz-Credential"), query.Get("X-Amz-SignedHeaders")) {
		return s, invalid("AuthorizationQueryParametersError", "The query parameters for a signature of version 4 are incomplete or wrong. X-Amz-Expires must be 1 to 604800 seconds.")
	}
	return s, nil
}

// complete takes the credential and the names of the signed headers, and reports whether
// everything is there.
func (s *signature) complete(credential, headers string) bool {
	const scopeParts = 4
	parts := strings.Split(credential, "/")
	if len(parts) <= scopeParts || headers == "" || s.value == "" || len(s.time) != len(timeStamp) {
		return false
	}
	s.accessKey = strings.Join(parts[:len(parts)-scopeParts], "/")
	s.scope = parts[len(parts)-scopeParts:]
	s.headers = strings.Split(headers, ";")
	// A name that is repeated would have its value copied each time, before anybody is authenticated.
	names := strings.Split(strings.ToLower(headers), ";")
	slices.Sort(names)
	return s.scope[3] == "aws4_request" && len(slices.Compact(names)) == len(s.headers) && slices.Contains(s.headers, "host")
}

// canonical returns the request as it is signed.
func canonical(r *http.Request, query url.Values, s *signature) string {
	var b strings.Builder
	b.WriteString(r.Method + "\n" + encode(r.URL.Path, true) + "\n")
	names := make([]string, 0, len(query))
	for name := range query {
		if s.expires == 0 || name != "X-Amz-Signature" {
			names = append(names, name)
		}
	}
	slices.SortFunc(names, func(a, b string) int { return strings.Compare(encode(a, false), encode(b, false)) })
	and := ""
	for _, name := range names {
		values := make([]string, 0, 1)
		for _, v := range query[name] {
			values = append(values, encode(v, false))
		}
		slices.Sort(values)
		for _, v := range values {
			b.WriteString(and + encode(name, false) + "=" + v)
			and = "&"
		}
	}
	b.WriteString("\n")
	for _, name := range s.headers {
		b.WriteString(name + ":" + headerValue(r, name) + "\n")
	}
	b.WriteString("\n" + strings.Join(s.headers, ";") + "\n" + s.payload)
	return b.String()
}

// headerValue returns a header as it is signed: without spaces around it, and one instead of many.
func headerValue(r *http.Request, name string) string {
	switch name {
	case "host":
		return r.Host
	case "transfer-encoding":
		return strings.Join(r.TransferEncoding, ",")
	case "content-length":
		return strconv.FormatInt(max(r.ContentLength, 0), 10)
	}
	values := slices.Clone(r.Header.Values(name))
	for i, v := range values {
		values[i] = strings.Join(strings.Fields(v), " ")
	}
	return strings.Join(values, ",")
}

// compute returns the signature of a request.
func (s *signature) compute(key []byte, canonical string) string {
	hash := sha256.Sum256([]byte(canonical))
	text := algorithm + "\n" + s.time + "\n" + strings.Join(s.scope, "/") + "\n" + hex.EncodeToString(hash[:])
	return hex.EncodeToString(sum(key, text))
}

func sum(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

// encode writes a name as AWS does in URLs.
func encode(s string, keepSlash bool) string {
	const digits = "0123456789ABCDEF"
	isPlain := func(c byte) bool {
		return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.IndexByte("-_.~", c) >= 0 || c == '/' && keepSlash
	}
	plain := 0
	for plain < len(s) && isPlain(s[plain]) {
		plain++
	}
	if plain == len(s) {
		return s
	}
	b := make([]byte, plain, len(s)+16)
	copy(b, s)
	for _, c := range []byte(s[plain:]) {
		if isPlain(c) {
			b = append(b, c)
		} else {
			b = append(b, '%', digits[c>>4], digits[c&15])
		}
	}
	return string(b)
}
