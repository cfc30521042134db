package s3

import (
	"net/http"
	"strings"
	"time"
)

// outcome is the result of a request's conditions.
type outcome int

const (
	fulfilled outcome = iota
	notModified
)

// checkConditions evaluates the conditions of a GET or HEAD, in the order of RFC 9110, section
// 13.2.2. A failed precondition is an error.
func checkConditions(h http.Header, v version) (outcome, error) {
	if match := h.Get("If-Match"); match != "" {
		if !v.isIn(match) {
			return 0, preconditionFailed("If-Match")
		}
	} else if t, ok := headerTime(h, "If-Unmodified-Since"); ok && isAfter(v.modified, t) {
		return 0, preconditionFailed("If-Unmodified-Since")
	}
	if match := h.Get("If-None-Match"); match != "" {
		if v.isIn(match) {
			return notModified, nil
		}
	} else if t, ok := headerTime(h, "If-Modified-Since"); ok && !v.modified.IsZero() && !isAfter(v.modified, t) {
		return notModified, nil
	}
	return fulfilled, nil
}

func preconditionFailed(condition string) error {
	return &apiError{
		status: http.StatusPreconditionFailed, code: "PreconditionFailed",
		message: "At least one of the pre-conditions you specified did not hold",
		details: []detail{{"Condition", condition}},
	}
}

// isIn reports whether a list of ETags names the version.
func (v version) isIn(list string) bool {
	return matches(list, v.etag) || v.alias != "" && matches(list, v.alias)
}

// matches reports whether a list of ETags has this one. As with S3, the quotes may be missing.
func matches(list, etag string) bool {
	etag = strings.Trim(etag, `"`)
	for one := range strings.SplitSeq(list, ",") {
		one = strings.TrimPrefix(strings.TrimSpace(one), "W/")
		if one == "*" || strings.Trim(one, `"`) == etag {
			return true
		}
	}
	return false
}

// headerTime returns the time that a header has, if it is one.
func headerTime(h http.Header, name string) (time.Time, bool) {
	text := h.Get(name)
	if text == "" {
		return time.Time{}, false
	}
	t, err := http.ParseTime(text)
	return t, err == nil
}

// isAfter compares in whole seconds, as headers have times.
func isAfter(modified, t time.Time) bool { return modified.Unix() > t.Unix() }
