package s3

import (
	"encoding/base64"
	"net/url"
	"strconv"
	"strings"
)

// maxKeys is the most that one list answers, as with S3.
const maxKeys = 1000

// listQuery is what a ListObjects or ListObjectsV2 asks for.
type listQuery struct {
	prefix, delimiter string
	// after is the key or common prefix after which the list begins.
	after  string
	limit  int
	escape bool // names are to be written as in a URL
	v2     bool
	owner  bool
	// versions wants the page as one of ListObjectVersions, with one version of each object.
	versions bool
	// What the request had, to be repeated in the answer.
	startAfter, token string
}

func parseListQuery(q url.Values, v2 bool) (listQuery, error) {
	l := listQuery{
		prefix: q.Get("prefix"), delimiter: q.Get("delimiter"), limit: maxKeys,
		v2: v2, owner: !v2 || q.Get("fetch-owner") == "true",
	}
	switch q.Get("encoding-type") {
	case "":
	case "url":
		l.escape = true
	default:
		return l, invalid(codeInvalidArg, "Invalid Encoding Method specified in Request")
	}
	if text := q.Get("max-keys"); text != "" {
		n, err := strconv.ParseInt(text, 10, 32)
		if err != nil || n < 0 {
			return l, invalid(codeInvalidArg, "max-keys must be a whole number from 0 to 2147483647")
		}
		l.limit = int(min(n, maxKeys))
	}
	if !v2 {
		l.after = q.Get("marker")
		return l, nil
	}
	l.startAfter, l.token = q.Get("start-after"), q.Get("continuation-token")
	l.after = l.startAfter
	if q.Has("continuation-token") {
		after, err := parseToken(l.token)
		if err != nil {
			return l, err
		}
		l.after = after
	}
	return l, nil
}

// tokenStart begins all tokens, so that those of another kind can follow.
const tokenStart = "1"

// token returns the continuation token of a list that ended with a key or common prefix.
func token(last string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(tokenStart + last))
}

func parseToken(t string) (last string, err error) {
	b, err := base64.RawURLEncoding.DecodeString(t)
	last, ok := strings.CutPrefix(string(b), tokenStart)
	if err != nil || !ok || last == "" {
		return "", invalid(codeInvalidArg, "The continuation token provided is incorrect")
	}
	return last, nil
}
