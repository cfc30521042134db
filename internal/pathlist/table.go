package pathlist

import (
	"regexp"
	"slices"
	"strings"
)

// readTable reads CSV with any usual separator. What has no columns is a plain list.
func readTable(t *text, o Options, emit func(Line) error) error {
	if first := t.ahead[0].line; strings.HasPrefix(first, "sep=") && len(first) == len("sep=;") { // for Excel
		if t.next(); !t.sample() {
			return t.err
		}
	}
	sep, width, rows := dialect(t)
	hasPath := func(f func(string) bool) bool {
		return len(o.Columns) == 0 && slices.ContainsFunc(t.ahead, func(l numbered) bool {
			p, err := parse(l.line)
			return err == nil && strings.Contains(p, sep) && f(p)
		})
	}
	if len(rows) == 0 || hasPath(o.exists) {
		return readPlain(t, emit)
	}
	if isInventory(rows, o) {
		return readRows(t, sep, row{}, inventoryLayout(rows), emit)
	}
	header, data := splitHeader(rows, width, o.Columns)
	narrow := !mostly(rows, func(r row) bool { return len(r.cells) > 1 })
	if len(o.Columns) == 0 && narrow || len(header.cells) == 1 || hasPath(IsAbs) && !namesColumns(header, data, width) {
		return readColumn(t, rows[0].number, header, o, emit)
	}
	if words, ok := blankSeparated(t, o.Columns); ok && narrow {
		return words.read(t, emit)
	}
	l, err := findLayout(header.cells, data, o.Columns)
	if err != nil {
		return err
	}
	return readRows(t, sep, header, l, emit)
}

var oneWord = regexp.MustCompile(`^[\pL\pN_.-]*$`)

// namesColumns reports whether a row is a header rather than a title. Only then are the lines
// below it cut that could be whole paths. Where a cut would leave a directory, which is loaded
// whole, the header must name a column of paths.
func namesColumns(header row, data []row, width int) bool {
	cutInDirectory := func(r row) bool { return IsAbs(r.cell(0)) && !IsAbs(r.cell(1)) && strings.Contains(r.cell(1), "/") }
	return slices.ContainsFunc(header.cells, namesPaths) ||
		len(header.cells) == width && oneWord.MatchString(header.cells[0]) && !mostly(data, cutInDirectory)
}

// readColumn reads a plain list whose first row has that number. Unless Options.Columns name
// its header, no line is dropped, since a file may have any name.
func readColumn(t *text, first int, header row, o Options, emit func(Line) error) error {
	if len(header.cells) != 1 {
		return readPlain(t, emit)
	}
	if len(o.Columns) > 0 {
		if _, err := findLayout(header.cells, nil, o.Columns); err != nil {
			return err
		}
	}
	switch {
	case slices.ContainsFunc(o.Columns, func(c string) bool { return position(c) < 0 }):
		t.ahead = slices.DeleteFunc(t.ahead, func(l numbered) bool { return l.number <= header.number })
	case header.number != first || !namesPaths(header.cells[0]):
		return readPlain(t, emit)
	}
	keys := keyName.MatchString(header.cells[0])
	return readPlain(t, func(l Line) error {
		l.Heading = l.Number == header.number
		if keys && l.Err == nil && !IsAbs(l.Path) {
			if isMarker(l.Path) {
				return nil
			}
			l.Err = checkKey(l.Path)
		}
		return emit(l)
	})
}

// splitHeader returns the header of a table, if it has one, and the rows below it. Titles may
// stand above a header.
func splitHeader(rows []row, width int, columns []string) (header row, data []row) {
	asked := func(name string) bool {
		return slices.ContainsFunc(columns, func(c string) bool { return position(c) < 0 && sameName(c, name) })
	}
	at := slices.IndexFunc(rows, func(r row) bool {
		return slices.ContainsFunc(r.cells, isLocation) || slices.ContainsFunc(r.cells, asked) ||
			len(r.cells) >= width && slices.ContainsFunc(r.cells[1:], func(c string) bool { return c != "" }) ||
			slices.ContainsFunc(r.cells, namesPaths)
	})
	if at < 0 || slices.ContainsFunc(rows[at].cells, isLocation) {
		return row{}, rows
	}
	header, data = rows[at], rows[at+1:]
	if slices.ContainsFunc(header.cells, asked) || slices.ContainsFunc(header.cells, namesPaths) ||
		slices.ContainsFunc(data, func(r row) bool { return slices.ContainsFunc(r.cells, isLocation) }) {
		return header, data
	}
	if len(columns) > 0 && !slices.ContainsFunc(columns, func(c string) bool { return position(c) < 0 }) {
		return row{}, rows // nothing tells the first row from the others, so it is not dropped
	}
	return header, data
}

// readRows emits the paths of all rows below the header, which may be repeated among them.
func readRows(t *text, sep string, header row, l layout, emit func(Line) error) error {
	for {
		r, ok := t.nextRow(sep)
		if !ok {
			return t.err
		}
		if r.number > header.number && !slices.Equal(r.cells, header.cells) {
			if err := l.emit(r, emit); err != nil {
				return err
			}
		}
	}
}

// mostly reports whether f is true of more than half of the rows.
func mostly(rows []row, f func(row) bool) bool {
	n := 0
	for _, r := range rows {
		if f(r) {
			n++
		}
	}
	return 2*n > len(rows)
}
