package pathlist

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// maxPlainLine bounds a line of a plain list: the longest path fits with each byte escaped.
const maxPlainLine = 32 << 10

// readPlain reads a list of one path a line.
func readPlain(t *text, emit func(Line) error) error {
	for t.next() {
		if len(t.line) > maxPlainLine {
			return fmt.Errorf("line %d has more than %d bytes: want one path a line", t.number, maxPlainLine)
		}
		l := Line{Number: t.number, Path: t.line}
		if t.end != 0 {
			l.Path, l.Err = parse(l.Path)
		}
		if l.Path == "" {
			continue
		}
		if err := emit(l); err != nil {
			return err
		}
	}
	return t.err
}

// parse returns the path of a line; "" if it says nothing.
func parse(line string) (string, error) {
	line = strings.TrimSpace(line)
	if line == "" || line[0] == '#' {
		return "", nil
	}
	quote := line[:1]
	if quote != `"` && quote != "'" {
		return line, nil
	}
	inner, closed := strings.CutSuffix(line[1:], quote)
	if !closed {
		return line, errors.New("it begins with a quote and does not end with one")
	}
	if quote == "'" { // as a shell has it
		return strings.ReplaceAll(inner, `'\''`, "'"), nil
	}
	if p, err := strconv.Unquote(line); err == nil && strings.Contains(inner, `\`) { // as millrace prints it
		return p, nil
	}
	return strings.ReplaceAll(inner, `""`, `"`), nil // as a spreadsheet has it
}
