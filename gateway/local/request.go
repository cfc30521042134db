package local

import (
	"errors"
	"fmt"
	"math"
	"path"
	"unicode/utf8"

	"millrace/client"
	"millrace/internal/errs"
)

// The limits of the protocol, which hello reports.
const (
	maxRequest     = 1 << 20               // bytes of JSON
	maxItems       = 1024                  // in the lists of a request
	maxDescriptors = 128                   // in one answer
	maxBody        = 16 << 20              // bytes of one answer or write
	maxEntries     = 10_000                // of a list in one answer
	maxRemovals    = client.MaxRemoveFiles // files of one remove_files
)

// name is a name of the namespace, which is bytes.
type name string

// file names a file, and perhaps its version.
type file struct {
	path   name
	ticket []byte // points into the request's text; valid until the answer
}

// item is a part of a file.
type item struct {
	file

	offset int64
	length int64 // MaxInt64: to the end
}

// request has the fields of all ops. Each reads its own.
type request struct {
	file
	change

	op        string
	noFDs     bool // "descriptors": false
	client    string
	recursive bool
	prefix    name
	after     name
	limit     int64
	tickets   bool
	cached    bool
	markers   bool
	files     []file
	items     []item
	paths     []name
	id        string
	wait      int64 // ms
}

// parseRequest decodes the JSON of a request. The request refers to b.
func parseRequest(b []byte) (*request, error) {
	const op = "read a request"
	if !utf8.Valid(b) {
		return nil, errs.E(errs.Invalid, op, "", errors.New("it is not UTF-8"))
	}
	s := scanner{b: b}
	r := &request{limit: maxEntries}
	err := s.object(func(key []byte) error { return r.field(&s, key) })
	if err == nil {
		err = s.end()
	}
	if err != nil {
		return nil, errs.E(errs.Invalid, op, "", err)
	}
	return r, nil
}

// field parses the value of one field.
func (r *request) field(s *scanner, key []byte) (err error) {
	var text []byte
	switch string(key) {
	case "op":
		text, err = s.text()
		r.op = string(text)
	case "client":
		text, err = s.text()
		r.client = string(text)
	case "id":
		text, err = s.text()
		r.id = string(text)
	case "descriptors":
		var yes bool
		yes, err = s.boolean()
		r.noFDs = !yes
	case "recursive":
		r.recursive, err = s.boolean()
	case "tickets":
		r.tickets, err = s.boolean()
	case "cached":
		r.cached, err = s.boolean()
	case "markers":
		r.markers, err = s.boolean()
	case "prefix":
		r.prefix, err = s.name()
	case "after":
		r.after, err = s.name()
	case "limit":
		r.limit, err = s.integer()
	case "wait":
		r.wait, err = s.integer()
	case "files":
		r.files, err = listOf(s, func(f *file) error { return s.object(func(key []byte) error { return f.field(s, key) }) })
	case "items":
		r.items, err = listOf(s, func(i *item) error {
			i.length = math.MaxInt64
			return s.object(func(key []byte) error { return i.field(s, key) })
		})
	case "paths":
		r.paths, err = listOf(s, func(n *name) (err error) {
			*n, err = s.name()
			return err
		})
	default:
		err = r.changeField(s, key)
	}
	return err
}

func (f *file) field(s *scanner, key []byte) (err error) {
	switch string(key) {
	case "path":
		f.path, err = s.name()
	case "ticket":
		f.ticket, err = s.text()
	default:
		err = s.skip(0)
	}
	return err
}

func (i *item) field(s *scanner, key []byte) (err error) {
	switch string(key) {
	case "offset":
		i.offset, err = s.integer()
	case "length":
		i.length, err = s.integer()
	default:
		err = i.file.field(s, key)
	}
	return err
}

// listOf parses a list of at most maxItems.
func listOf[T any](s *scanner, element func(*T) error) ([]T, error) {
	var out []T
	err := s.array(func() error {
		if len(out) == maxItems {
			return fmt.Errorf("a list of more than %d", maxItems)
		}
		if out == nil { // most elements have more text than this, and most lists have one
			out = make([]T, 0, min((len(s.b)-s.i)/16+1, 64))
		}
		out = append(out, *new(T))
		return element(&out[len(out)-1])
	})
	return out, err
}

// clean returns a path as the namespace has it.
func (n name) clean() (string, error) {
	if n == "" || n[0] != '/' {
		return "", errs.E(errs.Invalid, "look up", string(n), errors.New("a path of the namespace begins with /"))
	}
	return path.Clean(string(n)), nil
}
