package pathlist

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// layout says which columns of a table mean what. -1: it has no such column.
type layout struct {
	paths                  []int
	keys                   []int // those of paths that are named as keys of objects
	bucket, latest, marker int
	encoded                bool // keys are URL-encoded
}

var (
	errNoPath = errors.New("the column of paths is empty or missing")
	errKey    = errors.New(`no path stands for a key with an empty name, "." or ".." in it`)

	pathName = regexp.MustCompile(`(?i)^(([a-z0-9]+[ _.-]?)?(path|file[ _-]?(name|path)|uri|url)|([a-z0-9]+[ _.-])?file|(s3|object)?[ _-]?key|source-ref)$`)
	keyName  = regexp.MustCompile(`(^|[ _.-]|(?i:s3|object))(?i:key)$|[a-z]Key$`)
)

// namesPaths reports whether a column of that name usually has paths.
func namesPaths(name string) bool { return pathName.MatchString(name) }

// isLocation reports whether a cell is an absolute path, or a URI that is not of the web.
func isLocation(cell string) bool { return IsAbs(cell) && !strings.HasPrefix(cell, "http") }

func sameName(a, b string) bool {
	plain := func(s string) string { return strings.ReplaceAll(strings.TrimSpace(s), "_", "") }
	return strings.EqualFold(plain(a), plain(b))
}

// position returns the index of a column that is given by its number, and -1 for a name.
func position(column string) int {
	if n, err := strconv.Atoi(column); err == nil && n > 0 {
		return n - 1
	}
	return -1
}

// findLayout returns the layout of a table from its names, if it has any, and its first rows.
func findLayout(names []string, rows []row, columns []string) (layout, error) {
	index := func(name string) int {
		if i := slices.Index(names, name); i >= 0 {
			return i
		}
		return slices.IndexFunc(names, func(n string) bool { return sameName(n, name) })
	}
	l := layout{bucket: index("Bucket"), latest: index("IsLatest"), marker: index("IsDeleteMarker")}
	width := len(names)
	for _, r := range rows {
		width = max(width, len(r.cells))
	}
	have := fmt.Sprintf("it has no header, and its columns are 1 to %d", width)
	if len(names) > 0 {
		have = fmt.Sprintf("its columns are %.300q", strings.Join(names, ", "))
	}
	for _, c := range columns {
		i := position(c)
		if i < 0 {
			i = index(c)
		}
		if i < 0 || i >= width {
			return l, fmt.Errorf("it has no column %q: %s", c, have)
		}
		l.paths = append(l.paths, i)
	}
	if len(columns) == 0 {
		if l.paths = pathColumns(names, rows, width); len(l.paths) != 1 {
			return l, fmt.Errorf("it is not clear which column has the paths: name it with --column; %s", have)
		}
	}
	for _, i := range l.paths {
		if i < len(names) && keyName.MatchString(strings.TrimSpace(names[i])) {
			l.keys = append(l.keys, i)
		}
	}
	if len(l.keys) == 0 || l.bucket < 0 { // in a table that is not of objects, these names mean something else
		l.bucket, l.latest, l.marker = -1, -1, -1
	}
	return l, nil
}

// pathColumns returns the columns that may have the paths, by their values and their names.
func pathColumns(names []string, rows []row, width int) []int {
	var byValue, byName []int
	for i := range width {
		if slices.ContainsFunc(rows, func(r row) bool { return isLocation(r.cell(i)) }) &&
			!mostly(rows, func(r row) bool { return r.cell(i) != "" && !isLocation(r.cell(i)) }) {
			byValue = append(byValue, i)
		} else if i < len(names) && namesPaths(names[i]) && !mostly(rows, func(r row) bool { return IsAbs(r.cell(i)) }) {
			byName = append(byName, i)
		}
	}
	if len(byValue) == 1 && byValue[0] < len(names) && namesPaths(names[byValue[0]]) {
		return byValue
	}
	return append(byValue, byName...)
}

// emit emits the paths of a row, unless it is of an old version or of a delete marker.
func (l layout) emit(r row, emit func(Line) error) error {
	if strings.EqualFold(r.cell(l.latest), "false") || strings.EqualFold(r.cell(l.marker), "true") {
		return nil
	}
	for _, i := range l.paths {
		line := Line{Number: r.number, Path: r.cell(i)}
		switch {
		case line.Path == "":
			line.Path, line.Err = strings.Join(r.cells, ","), errNoPath
		case r.cell(l.bucket) != "" && (l.encoded || !uriStart.MatchString(line.Path)):
			if l.encoded {
				key, err := url.QueryUnescape(line.Path)
				if err != nil {
					key, line.Err = line.Path, errors.New("the keys of an S3 Inventory are URL-encoded, and this one is not")
				}
				line.Path = key
			}
			if isMarker(line.Path) {
				continue
			}
			line.Path, line.Err = "s3://"+r.cell(l.bucket)+"/"+line.Path, cmp.Or(line.Err, checkKey(line.Path))
		case slices.Contains(l.keys, i):
			if isMarker(line.Path) {
				continue
			}
			if !IsAbs(line.Path) {
				line.Err = checkKey(line.Path)
			}
		}
		if err := emit(line); err != nil {
			return err
		}
	}
	return nil
}

// isMarker reports whether a key is a directory marker. As a path it would stand for all
// that is below it, listed or not.
func isMarker(key string) bool { return strings.HasSuffix(key, "/") }

// checkKey refuses a key that, as a path, would name something else.
func checkKey(key string) error {
	for name := range strings.SplitSeq(key, "/") {
		if name == "" || name == "." || name == ".." {
			return errKey
		}
	}
	return nil
}
