package local

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// maxDepth bounds the nesting of values that are skipped.
const maxDepth = 32

// scanner parses UTF-8 JSON in one pass. A request has up to a thousand small objects with known
// fields, and encoding/json would take as long as all other work for a cached file.
type scanner struct {
	b []byte
	i int
}

var errText = errors.New("malformed JSON")

func (s *scanner) fail(want string) error {
	return fmt.Errorf("%w at byte %d: want %s", errText, s.i, want)
}

// next skips white space and returns the next byte without consuming it; 0 at the end.
func (s *scanner) next() byte {
	for ; s.i < len(s.b); s.i++ {
		switch c := s.b[s.i]; c {
		case ' ', '\t', '\r', '\n':
		default:
			return c
		}
	}
	return 0
}

// take consumes c if it is next, and reports whether it was.
func (s *scanner) take(c byte) bool {
	if s.next() != c || s.i == len(s.b) {
		return false
	}
	s.i++
	return true
}

// word takes a word such as null, if it is next.
func (s *scanner) word(w string) bool {
	if s.next(); len(s.b)-s.i < len(w) || string(s.b[s.i:s.i+len(w)]) != w {
		return false
	}
	s.i += len(w)
	return true
}

// end checks that nothing follows.
func (s *scanner) end() error {
	if s.next(); s.i < len(s.b) {
		return s.fail("the end")
	}
	return nil
}

// object calls field for each field of an object, which must consume the value. Null fields are
// skipped.
func (s *scanner) object(field func(key []byte) error) error {
	if !s.take('{') {
		return s.fail("an object")
	}
	if s.take('}') {
		return nil
	}
	for {
		key, err := s.text()
		if err != nil {
			return err
		}
		if !s.take(':') {
			return s.fail("a colon")
		}
		if !s.word("null") {
			if err := field(key); err != nil {
				return err
			}
		}
		if s.take('}') {
			return nil
		}
		if !s.take(',') {
			return s.fail("a comma or the object's end")
		}
	}
}

// array calls element for each element, which must consume it.
func (s *scanner) array(element func() error) error {
	if !s.take('[') {
		return s.fail("a list")
	}
	if s.take(']') {
		return nil
	}
	for {
		if err := element(); err != nil {
			return err
		}
		if s.take(']') {
			return nil
		}
		if !s.take(',') {
			return s.fail("a comma or the list's end")
		}
	}
}

// text takes a string. The result may point into the input.
func (s *scanner) text() ([]byte, error) {
	if !s.take('"') {
		return nil, s.fail("a string")
	}
	for i := s.i; i < len(s.b); i++ {
		switch c := s.b[i]; {
		case c == '"':
			out := s.b[s.i:i]
			s.i = i + 1
			return out, nil
		case c == '\\':
			return s.escaped(append(make([]byte, 0, 2*(i-s.i)+16), s.b[s.i:i]...), i)
		case c < ' ':
			s.i = i
			return nil, s.fail("no control character in a string")
		}
	}
	s.i = len(s.b)
	return nil, s.fail("the string's end")
}

// escaped is the rest of text from the first backslash on, which is at i.
func (s *scanner) escaped(out []byte, i int) ([]byte, error) {
	for s.i = i; s.i < len(s.b); {
		c := s.b[s.i]
		s.i++
		switch {
		case c == '"':
			return out, nil
		case c < ' ':
			return nil, s.fail("no control character in a string")
		case c != '\\':
			out = append(out, c)
			continue
		case s.i == len(s.b):
			return nil, s.fail("the string's end")
		}
		c = s.b[s.i]
		s.i++
		switch c {
		case '"', '\\', '/':
			out = append(out, c)
		case 'b':
			out = append(out, '\b')
		case 'f':
			out = append(out, '\f')
		case 'n':
			out = append(out, '\n')
		case 'r':
			out = append(out, '\r')
		case 't':
			out = append(out, '\t')
		case 'u':
			r, err := s.character()
			if err != nil {
				return nil, err
			}
			out = utf8.AppendRune(out, r)
		default:
			return nil, s.fail("an escape that JSON has")
		}
	}
	return nil, s.fail("the string's end")
}

// character takes what follows \u. It refuses half a surrogate pair: other parsers silently
// replace that, which would name another file.
func (s *scanner) character() (rune, error) {
	first, err := s.unit()
	if err != nil || !utf16.IsSurrogate(first) {
		return first, err
	}
	if s.i+2 <= len(s.b) && s.b[s.i] == '\\' && s.b[s.i+1] == 'u' {
		s.i += 2
		second, err := s.unit()
		if err != nil {
			return 0, err
		}
		if r := utf16.DecodeRune(first, second); r != utf8.RuneError {
			return r, nil
		}
	}
	return 0, s.fail(`a character; names that are not UTF-8 are written as {"b64": ...}`)
}

// unit takes four hexadecimal digits.
func (s *scanner) unit() (rune, error) {
	if len(s.b)-s.i < 4 {
		return 0, s.fail("four digits")
	}
	v, err := strconv.ParseUint(string(s.b[s.i:s.i+4]), 16, 16)
	if err != nil || s.b[s.i] == '+' {
		return 0, s.fail("four digits")
	}
	s.i += 4
	return rune(v), nil
}

// integer takes a number without a fraction.
func (s *scanner) integer() (int64, error) {
	negative := s.take('-')
	start, v := s.i, uint64(0)
	for ; s.i < len(s.b) && s.b[s.i] >= '0' && s.b[s.i] <= '9'; s.i++ {
		if v > math.MaxInt64/10 {
			return 0, s.fail("a smaller number")
		}
		v = v*10 + uint64(s.b[s.i]-'0')
	}
	switch {
	case s.i == start, s.b[start] == '0' && s.i > start+1:
		return 0, s.fail("an integer")
	case v > math.MaxInt64:
		return 0, s.fail("a smaller number")
	case s.i < len(s.b) && (s.b[s.i] == '.' || s.b[s.i] == 'e' || s.b[s.i] == 'E'):
		return 0, s.fail("an integer")
	case negative:
		return -int64(v), nil
	}
	return int64(v), nil
}

func (s *scanner) boolean() (bool, error) {
	switch {
	case s.word("true"):
		return true, nil
	case s.word("false"):
		return false, nil
	}
	return false, s.fail("true or false")
}

// name takes a name: a string, or an object with base64.
func (s *scanner) name() (name, error) {
	if s.next() != '{' {
		b, err := s.text()
		return name(b), err
	}
	var out name
	err := s.object(func(key []byte) error {
		if string(key) != "b64" {
			return s.skip(0)
		}
		b, err := s.text()
		if err != nil {
			return err
		}
		b, err = base64.StdEncoding.AppendDecode(nil, b)
		out = name(b)
		return err
	})
	return out, err
}

// skip takes a value of a field that is not known.
func (s *scanner) skip(depth int) error {
	if depth == maxDepth {
		return s.fail("less depth")
	}
	switch c := s.next(); {
	case c == '{':
		return s.object(func([]byte) error { return s.skip(depth + 1) })
	case c == '[':
		return s.array(func() error { return s.skip(depth + 1) })
	case c == '"':
		_, err := s.text()
		return err
	case s.word("null"), s.word("true"), s.word("false"):
		return nil
	}
	start := s.i
	for ; s.i < len(s.b); s.i++ {
		if c := s.b[s.i]; (c < '0' || c > '9') && c != '-' && c != '+' && c != '.' && c != 'e' && c != 'E' {
			break
		}
	}
	if !json.Valid(s.b[start:s.i]) {
		return s.fail("a value")
	}
	return nil
}
