package s3

import (
	"net/http"
	"strconv"
	"strings"
)

// part is the range of an object that is sent.
type part struct {
	off, length int64
	partial     bool     // the answer is 206
	of          int      // how many parts the object was uploaded in, if this is one of them
	sum         sumValue // of that part, if it is known
}

// choosePart returns what a request wants of an object that counts as one part.
func choosePart(c *call, v version) (part, error) {
	whole := part{length: v.size}
	header := c.r.Header.Get("Range")
	if c.query.Get("partNumber") != "" {
		switch n, err := partNumber(c); {
		case err != nil:
			return part{}, err
		case header != "":
			return part{}, invalid(codeInvalidRequest, "Cannot specify both Range header and partNumber query parameter")
		case n > 1:
			return part{}, noSuchPart()
		}
		whole.partial = v.size > 0
		return whole, nil
	}
	if header == "" || !mayTakeRange(c.r.Header.Get("If-Range"), v) {
		return whole, nil
	}
	p, outcome := parseRange(header, v.size)
	switch outcome {
	case rangeIgnored:
		return whole, nil
	case rangeUnsatisfiable:
		return part{}, &apiError{
			status: http.StatusRequestedRangeNotSatisfiable, code: "InvalidRange", message: "The requested range is not satisfiable",
			details: []detail{{"RangeRequested", header}, {"ActualObjectSize", strconv.FormatInt(v.size, 10)}},
		}
	case rangeTaken:
	}
	return p, nil
}

// mayTakeRange reports whether the condition for a range holds, which is an ETag or a time.
func mayTakeRange(condition string, v version) bool {
	if condition == "" {
		return true
	}
	if t, err := http.ParseTime(condition); err == nil {
		return v.modified.Unix() == t.Unix()
	}
	etag := `"` + strings.Trim(condition, `"`) + `"`
	return etag == v.etag || etag == v.alias
}

// rangeOutcome is what became of a Range header.
type rangeOutcome int

const (
	rangeIgnored rangeOutcome = iota // it is not understood, or names several ranges: the whole object
	rangeTaken
	rangeUnsatisfiable // it names no byte of the object
)

// parseRange reads "bytes=FIRST-LAST", "bytes=FIRST-" and "bytes=-LENGTH".
func parseRange(header string, size int64) (part, rangeOutcome) {
	unit, spec, ok := strings.Cut(header, "=")
	from, to, dash := strings.Cut(strings.TrimSpace(spec), "-")
	if !ok || !dash || !strings.EqualFold(strings.TrimSpace(unit), "bytes") {
		return part{}, rangeIgnored
	}
	from, to = strings.TrimSpace(from), strings.TrimSpace(to)
	if from == "" {
		length, ok := parseNumber(to)
		switch {
		case !ok:
			return part{}, rangeIgnored
		case length == 0:
			return part{}, rangeUnsatisfiable
		case size == 0:
			return part{}, rangeIgnored
		}
		length = min(length, size)
		return part{off: size - length, length: length, partial: true}, rangeTaken
	}
	first, ok := parseNumber(from)
	last := size - 1
	if ok && to != "" {
		last, ok = parseNumber(to)
	}
	switch {
	case !ok || to != "" && last < first:
		return part{}, rangeIgnored
	case first >= size:
		return part{}, rangeUnsatisfiable
	}
	last = min(last, size-1)
	return part{off: first, length: last - first + 1, partial: true}, rangeTaken
}

// parseNumber accepts digits only. A number that overflows becomes the largest int64.
func parseNumber(s string) (int64, bool) {
	if s == "" || strings.Trim(s, "0123456789") != "" {
		return 0, false
	}
	n, _ := strconv.ParseInt(s, 10, 64) // on overflow, n is the maximum
	return n, true
}
