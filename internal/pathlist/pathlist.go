// Package pathlist reads lists of paths as people and their programs write them: one path a
// line, a CSV, JSON Lines or fairseq manifest, an S3 Inventory, or the output of `aws s3 ls`. Each may
// be compressed with gzip. The format is recognized from the first lines, never from a name.
//
// Lines end as on Unix, Windows or old Macs. They are in UTF-8 or any other bytes, or in
// UTF-16 with a byte-order mark. In a plain list, empty lines and those that begin with #
// are ignored, and so are blanks around a path, unless they are inside of quotes. A list
// that has zero bytes between its paths, as of `find -print0`, is taken as it is.
//
// Invariants:
//   - Each row that names a file is emitted once for each of its path columns, with a path
//     or with a reason. What is wrong with the list as a whole is one error.
//   - Without Options.Columns, a list that begins with a path is a plain list, whatever
//     commas its names have. So is one that has paths below a line that is no header.
//   - Memory is bounded by a few times sampleLines rows of maxRow bytes and maxColumns cells,
//     and time is linear in the size of the input, compressed or not. The caller bounds what
//     it keeps.
package pathlist

import (
	"errors"
	"io"
	"regexp"
	"strings"
)

// Line is one entry of a list.
type Line struct {
	Part   string // the data file of an S3 Inventory that has it; "": the list itself
	Number int    // of its line, from 1
	Path   string // or the line as it stands, if it has none
	Key    bool   // Path is the key of an object, and the list does not name the bucket
	Err    error  // why it has no path

	// Heading says that the line looks like the header of a list of one column. It is an
	// entry only if such a file exists.
	Heading bool
}

// Options are what a list does not say about itself.
type Options struct {
	// Columns have the paths of a manifest, by name or by number from 1. Nested fields of
	// JSON are joined by dots. Without any, the one column with paths is looked for.
	Columns []string
	// HasBase says that the caller knows what relative paths are relative to.
	HasBase bool
	// Exists reports whether a relative path names a file. It may be nil.
	Exists func(path string) bool
	// Open opens a data file that the manifest.json of an S3 Inventory names.
	Open func(bucket, key string) (io.ReadCloser, error)
}

func (o Options) exists(p string) bool { return o.Exists != nil && p != "" && !IsAbs(p) && o.Exists(p) }

const wanted = "want text with one path a line, CSV, JSON Lines, an S3 Inventory in CSV or the output of `aws s3 ls --recursive`, plain or with gzip"

var (
	uriStart   = regexp.MustCompile(`^[a-zA-Z][a-zA-Z0-9+.-]*://`)
	objectOpen = regexp.MustCompile(`^\{\s*("|$)`)
	arrayOpen  = regexp.MustCompile(`^\[\s*([{"]|$)`)
)

// Read calls emit for the entries of a list, until the list ends or emit fails.
func Read(r io.Reader, o Options, emit func(Line) error) error {
	t, err := newText(r)
	if err != nil {
		return err
	}
	detached := func(l Line) error {
		l.Path = strings.Clone(l.Path) // or it would keep its whole row in memory
		return emit(l)
	}
	if t.end == 0 {
		return readPlain(t, detached)
	}
	if !t.sample() {
		return t.err
	}
	skipJSONComments(t)
	first := strings.TrimSpace(t.ahead[0].line)
	p, err := parse(first)
	switch {
	case isFairseq(t):
		return readFairseq(t, o, detached)
	case len(o.Columns) == 0 && err == nil && (IsAbs(p) || o.exists(p)):
		return readPlain(t, detached)
	case arrayOpen.MatchString(first):
		return errors.New("it is a JSON array: want JSON Lines, with one object a line, as `jq -c '.[]'` prints them")
	case objectOpen.MatchString(first) && isManifest(t):
		return readManifest(t, o, detached)
	case objectOpen.MatchString(first):
		return readJSONLines(t, o, detached)
	case isListing(t):
		return readListing(t, o, detached)
	}
	return readTable(t, o, detached)
}

// IsAbs reports whether p is an absolute path or a URI.
func IsAbs(p string) bool { return strings.HasPrefix(p, "/") || uriStart.MatchString(p) }
