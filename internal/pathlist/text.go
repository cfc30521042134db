package pathlist

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	maxRow      = 1 << 20  // bytes of a line, of a row of several lines, and of a manifest.json
	headSize    = 32 << 10 // bytes from which encoding and line ends are recognized
	maxColumns  = 1000     // of a table
	sampleLines = 32       // lines from which the format is recognized
)

type numbered struct {
	number int
	line   string
}

// text is a scanner of lines that can look ahead.
type text struct {
	numbered // the current line, without its end

	end   byte
	ahead []numbered
	err   error // why next has returned false; nil at the end of the text

	in    *bufio.Scanner // nil: there is only what is ahead
	count int            // of the lines taken from in
}

func newText(r io.Reader) (*text, error) {
	r, err := decompressed(r)
	if err != nil {
		return nil, err
	}
	in := bufio.NewReaderSize(transform.NewReader(r, unicode.BOMOverride(transform.Nop)), headSize)
	head, err := in.Peek(headSize)
	if errors.Is(err, io.EOF) || err == nil {
		err = checkHead(head)
	}
	if err != nil {
		return nil, err
	}
	t := &text{end: terminator(head)}
	source := &endOf{Reader: in}
	t.in = bufio.NewScanner(source)
	t.in.Buffer(nil, maxRow)
	t.in.Split(func(data []byte, _ bool) (int, []byte, error) {
		if i := bytes.IndexByte(data, t.end); i >= 0 {
			return i + 1, data[:i], nil
		}
		// After a failed read the rest is half a line, which may name a whole directory.
		if source.reached && len(data) > 0 {
			return len(data), data, nil
		}
		return 0, nil, nil
	})
	return t, nil
}

// endOf tells the end of a reader from its failure.
type endOf struct {
	io.Reader

	reached bool
}

func (e *endOf) Read(p []byte) (int, error) {
	n, err := e.Reader.Read(p)
	e.reached = errors.Is(err, io.EOF)
	return n, err
}

// next goes to the next line, and reports whether there is one.
func (t *text) next() (ok bool) {
	if len(t.ahead) > 0 {
		t.numbered, t.ahead = t.ahead[0], t.ahead[1:]
		return true
	}
	t.numbered, ok = t.scan()
	return ok
}

func (t *text) scan() (numbered, bool) {
	if t.in == nil || t.err != nil {
		return numbered{}, false
	}
	t.count++
	if !t.in.Scan() {
		if t.err = t.in.Err(); errors.Is(t.err, bufio.ErrTooLong) {
			t.err = fmt.Errorf("line %d has more than %d bytes: %s", t.count, maxRow, wanted)
		}
		return numbered{}, false
	}
	line := t.in.Text()
	if t.end != 0 { // lists that were joined have several byte-order marks
		line = strings.TrimPrefix(strings.TrimSuffix(line, "\r"), "\ufeff")
	}
	return numbered{t.count, line}, true
}

// sample skips empty lines and comments, reads ahead from there, and reports whether any line is left.
func (t *text) sample() bool {
	for len(t.ahead) < sampleLines {
		l, ok := t.scan()
		if !ok {
			break
		}
		if len(t.ahead) > 0 || !ignored(l.line) {
			t.ahead = append(t.ahead, l)
		}
	}
	return len(t.ahead) > 0
}

// preview returns a scanner of the lines that are ahead.
func (t *text) preview() *text { return &text{ahead: t.ahead, end: t.end} }

// ignored reports whether a line is empty or a comment.
func ignored(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// checkHead refuses what is given for a list by mistake. Cut at its zero bytes, it could
// have "/" among its paths.
func checkHead(head []byte) error {
	begins := func(magic ...string) bool {
		return slices.ContainsFunc(magic, func(m string) bool { return bytes.HasPrefix(head, []byte(m)) })
	}
	zeros := bytes.Count(head, []byte{0})
	switch {
	case begins("PAR1\x15"):
		return errors.New("it is Parquet: " + wanted)
	case begins("PK\x03\x04", "\xd0\xcf\x11\xe0"):
		return errors.New("it is a ZIP archive or a spreadsheet: " + wanted)
	case begins(gzipMagic, "\x28\xb5\x2f\xfd", "\xfd7zXZ", "BZh91AY&SY", "\x04\x22\x4d\x18"):
		return errors.New("it is compressed twice, or not with gzip: " + wanted)
	case zeros > 1 && 5*zeros > 2*len(head), bytes.Contains(head, []byte{0, 0}):
		return errors.New("it is binary, or UTF-16 without a byte-order mark: " + wanted)
	}
	return nil
}

// terminator returns what ends the lines of a list that begins so.
func terminator(head []byte) byte {
	for _, c := range []byte{0, '\n', '\r'} {
		if bytes.IndexByte(head, c) >= 0 {
			return c
		}
	}
	return '\n'
}
