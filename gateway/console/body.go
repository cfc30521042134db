package console

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"
)

// The bounds of the body of a request.
const (
	maxBody   = 4 << 20 // bytes
	maxValues = 500_000 // in all its lists and objects
	maxFields = 1000    // in all its objects
	// A body of more than smallBody bytes waits for one of maxLargeBodies slots, which the
	// callers share. The wait ends well before the HTTP server's read timeout.
	smallBody      = 64 << 10
	maxLargeBodies = 16
	largeBodyWait  = 10 * time.Second
)

// decode reads a body that is one JSON object.
func decode(from io.Reader, to any) error {
	body := &countingReader{from: from}
	d := json.NewDecoder(body)
	d.DisallowUnknownFields()
	err := d.Decode(to)
	if err == nil {
		if _, end := d.Token(); !errors.Is(end, io.EOF) {
			err = errors.New("there is more after the object")
		}
	}
	switch {
	case body.tooMuch != nil:
		return statusError{body.tooMuch, http.StatusRequestEntityTooLarge}
	case err != nil:
		return invalid("the body is not the JSON object that this route takes: %w", err)
	}
	return nil
}

// countingReader fails when JSON passes a bound. A json.Decoder reads a value to its end before
// it builds any of it, so nothing is built then.
type countingReader struct {
	from                  io.Reader
	bytes, commas, colons int
	inString, escaped     bool
	tooMuch               error
}

// Read implements io.Reader.
func (r *countingReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	for _, c := range p[:n] {
		switch {
		case r.escaped:
			r.escaped = false
		case c == '"':
			r.inString = !r.inString
		case r.inString:
			r.escaped = c == '\\'
		case c == ',':
			r.commas++
		case c == ':':
			r.colons++
		}
	}
	switch r.bytes += n; {
	case r.bytes > maxBody:
		r.tooMuch = invalid("the body is longer than %d MiB", maxBody>>20)
	case r.commas >= maxValues || r.colons > maxFields:
		r.tooMuch = invalid("the body has more than %d values or %d fields", maxValues, maxFields)
	default:
		return n, err
	}
	return 0, r.tooMuch
}
