package pathlist

import (
	"fmt"
	"strings"
)

// row is one record of a table, with the number of its first line.
type row struct {
	number int
	cells  []string
}

// cell returns "" for a column that the row lacks.
func (r row) cell(i int) string {
	if i < 0 || i >= len(r.cells) {
		return ""
	}
	return r.cells[i]
}

// nextRow returns the next row that is neither empty nor a comment. Unlike encoding/csv, it
// bounds a row, keeps only its first maxColumns cells, and takes stray quotes for text.
func (t *text) nextRow(sep string) (row, bool) {
	for t.next() {
		if ignored(t.line) && !strings.Contains(t.line, sep) {
			continue
		}
		r, budget, filled := row{number: t.number}, maxRow, false
		for rest, more := t.line, true; more; {
			line := t.number
			cell, after, quoted := t.quoted(rest, sep, &budget)
			switch {
			case quoted:
				rest, more = strings.CutPrefix(after, sep)
			case t.number == line: // it has no quotes, or they are a part of its text
				cell, rest, more = strings.Cut(rest, sep)
				cell = strings.TrimSpace(cell)
			default:
				if t.ahead = nil; t.err == nil {
					t.err = fmt.Errorf("a quote in the row of line %d is not closed: in CSV, a quote within quotes is written twice", r.number)
				}
				return row{}, false
			}
			if filled = filled || cell != ""; len(r.cells) < maxColumns {
				r.cells = append(r.cells, cell)
			}
		}
		if filled {
			return r, true
		}
	}
	return row{}, false
}

// quoted reads the cell at the start of s, if it is in quotes. It may go on in further lines,
// whose bytes are taken from budget. Not so between tabs or bars: such tables are often written
// without quoting, and a caption that begins with a quote would swallow later rows.
func (t *text) quoted(s, sep string, budget *int) (cell, after string, ok bool) {
	if s, ok = strings.CutPrefix(strings.TrimLeft(s, " "), `"`); !ok {
		return "", "", false
	}
	var b strings.Builder
	for {
		part, rest, found := strings.Cut(s, `"`)
		b.WriteString(part)
		switch {
		case !found:
			if sep == "\t" || sep == "|" || !t.next() || *budget < 0 {
				return "", "", false
			}
			b.WriteByte('\n')
			s, *budget = t.line, *budget-len(t.line)-1
		case strings.HasPrefix(rest, `"`):
			b.WriteByte('"')
			s = rest[1:]
		default:
			rest = strings.TrimLeft(rest, " ")
			return b.String(), rest, rest == "" || strings.HasPrefix(rest, sep)
		}
	}
}

// dialect returns the separator that gives most of the first rows the same width, that width,
// and the rows. The width is 1 if they have no columns. Captions have separators too, so a tie
// goes to the tab, and then to the one that comes first in a row.
func dialect(t *text) (sep string, width int, rows []row) {
	best := -1
	for _, s := range []string{"\t", ";", ",", "|"} {
		var split []row
		widths, usual := map[int]int{}, 1
		for p := t.preview(); ; {
			r, ok := p.nextRow(s)
			if !ok {
				break
			}
			split = append(split, r)
			if n := len(r.cells); n > 1 {
				if widths[n]++; widths[n] > widths[usual] {
					usual = n
				}
			}
		}
		if n := widths[usual]; n > best || n == best && sep != "\t" && firstCut(split, usual) < firstCut(rows, width) {
			sep, width, rows, best = s, usual, split, n
		}
	}
	return sep, width, rows
}

// firstCut returns the length of the first cell of a table, unless that was cut within quotes.
func firstCut(rows []row, width int) int {
	for _, r := range rows {
		if len(r.cells) == width && !strings.HasPrefix(r.cells[0], `"`) {
			return len(r.cells[0])
		}
	}
	return maxRow
}
