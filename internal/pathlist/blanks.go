package pathlist

import (
	"cmp"
	"errors"
	"slices"
	"strings"
)

var errBlanks = errors.New("its blanks do not separate the same columns as in other lines: if names have blanks, separate the columns by tabs")

// blankTable is a table whose columns are separated by blanks, such as "train/1.jpg 3".
type blankTable struct {
	paths []int
	width int
}

// blankSeparated reports whether most lines ahead are rows of such a table. Names have blanks
// too, so it must be asked for by the numbers of its columns.
func blankSeparated(t *text, columns []string) (blankTable, bool) {
	var b blankTable
	for _, c := range columns {
		b.paths = append(b.paths, position(c))
	}
	if len(b.paths) == 0 || slices.Min(b.paths) < 0 {
		return b, false
	}
	var rows []row
	for _, l := range t.ahead {
		if !ignored(l.line) {
			rows = append(rows, row{l.number, wordsOf(l.line)})
		}
	}
	for _, r := range rows {
		b.width = len(r.cells)
		if b.width > max(1, slices.Max(b.paths)) && mostly(rows, b.fits) {
			return b, true
		}
	}
	return b, false
}

func wordsOf(line string) (words []string) {
	for w := range strings.FieldsSeq(line) {
		if words = append(words, w); len(words) == maxColumns {
			break
		}
	}
	return words
}

// fits reports whether a row can be cut. A quote, or a slash in another column, is a sign that
// a blank is a part of a path.
func (b blankTable) fits(r row) bool {
	for i, cell := range r.cells {
		if cell[0] == '"' || cell[0] == '\'' || strings.Contains(cell, "/") && !slices.Contains(b.paths, i) {
			return false
		}
	}
	return len(r.cells) == b.width
}

func (b blankTable) read(t *text, emit func(Line) error) (err error) {
	l := layout{paths: b.paths, bucket: -1, latest: -1, marker: -1}
	for err == nil && t.next() {
		switch r := (row{t.number, wordsOf(t.line)}); {
		case ignored(t.line):
		case b.fits(r):
			err = l.emit(r, emit)
		default:
			err = emit(Line{Number: t.number, Path: t.line, Err: errBlanks})
		}
	}
	return cmp.Or(err, t.err)
}
