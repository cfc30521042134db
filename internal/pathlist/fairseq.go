package pathlist

import (
	"errors"
	"regexp"
	"slices"
	"strings"
)

// A fairseq manifest has a directory on its first line, and then relative paths with their lengths. Those of
// AV-HuBERT have more columns, and absolute paths below a first line "/".

var (
	fairseqRow = regexp.MustCompile(`^([^\t]+)(\t[^\t]*)*\t\d+\s*$`)
	errNoRow   = errors.New("it is no path and length with a tab between them, as the other lines of this fairseq manifest")
)

func isFairseq(t *text) bool {
	root := strings.TrimSpace(t.ahead[0].line)
	rows := slices.DeleteFunc(slices.Clone(t.ahead[1:]), func(l numbered) bool { return ignored(l.line) })
	matching := slices.DeleteFunc(slices.Clone(rows), func(l numbered) bool { return !fairseqRow.MatchString(l.line) })
	return strings.Contains(root, "/") && !strings.Contains(root, "\t") && 2*len(matching) > len(rows)
}

// readFairseq reads the first column, or those that the options name by their numbers.
func readFairseq(t *text, o Options, emit func(Line) error) error {
	t.next()
	root := strings.TrimSuffix(strings.TrimSpace(t.line), "/") + "/"
	if len(o.Columns) == 0 {
		o.Columns = []string{"1"}
	}
	if slices.ContainsFunc(o.Columns, func(c string) bool { return position(c) < 0 }) {
		return errors.New("a fairseq manifest has no header: give --column a number")
	}
	for t.next() {
		if ignored(t.line) {
			continue
		}
		cells := row{t.number, strings.Split(t.line, "\t")}
		for _, column := range o.Columns {
			l := Line{Number: t.number, Path: cells.cell(position(column))}
			if l.Path == "" || !fairseqRow.MatchString(t.line) {
				l.Path, l.Err = t.line, errNoRow
			} else if !IsAbs(l.Path) {
				l.Path = root + l.Path
			}
			if err := emit(l); err != nil {
				return err
			}
		}
	}
	return t.err
}
