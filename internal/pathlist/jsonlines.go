package pathlist

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const maxName = 128 // bytes of the dotted name of a field, which also bounds its depth

var (
	errNoObject = errors.New("it is no JSON object")

	stringOrNaN = regexp.MustCompile(`"(?:[^"\\]|\\.)*"?|NaN|Infinity`)
)

func isJSONComment(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "//") }

// skipJSONComments drops the lines with // above a first object. Elsewhere they are paths.
func skipJSONComments(t *text) {
	at := slices.IndexFunc(t.ahead, func(l numbered) bool { return !ignored(l.line) && !isJSONComment(l.line) })
	if at > 0 && objectOpen.MatchString(strings.TrimSpace(t.ahead[at].line)) {
		t.ahead = t.ahead[at:]
		t.sample()
	}
}

// readJSONLines reads one object a line, as a table whose columns are the fields of the first ones.
func readJSONLines(t *text, o Options, emit func(Line) error) error {
	var objects []map[string]string
	all := map[string]string{}
	for i, l := range t.ahead {
		fields, err := fieldsOf(l.line)
		if err != nil && i == 0 {
			return fmt.Errorf("line %d is not a whole JSON object (%w): want JSON Lines, with one object a line, as `jq -c` prints them", l.number, err)
		}
		objects = append(objects, fields)
		maps.Copy(all, fields)
	}
	names := slices.Sorted(maps.Keys(all))
	if len(names) == 0 || len(names) > maxColumns {
		return fmt.Errorf("its objects have %d fields with text: want 1 to %d, and the path in one of them (arrays are not read)", len(names), maxColumns)
	}
	rowOf := func(number int, fields map[string]string) row {
		r := row{number, make([]string, len(names))}
		for i, name := range names {
			r.cells[i] = fields[name]
		}
		return r
	}
	var rows []row
	for _, fields := range objects {
		rows = append(rows, rowOf(0, fields))
	}
	l, err := findLayout(names, rows, o.Columns)
	if err != nil {
		return fmt.Errorf("%w (arrays are not read)", err)
	}
	for err == nil && t.next() {
		if ignored(t.line) || isJSONComment(t.line) {
			continue
		}
		if fields, bad := fieldsOf(t.line); bad != nil {
			err = emit(Line{Number: t.number, Path: t.line, Err: errNoObject})
		} else {
			err = l.emit(rowOf(t.number, fields), emit)
		}
	}
	return cmp.Or(err, t.err)
}

// fieldsOf returns the strings and booleans of an object, by their dotted names.
func fieldsOf(line string) (map[string]string, error) {
	var object map[string]any
	err := json.Unmarshal([]byte(line), &object)
	if err != nil { // Python writes numbers that JSON lacks
		err = json.Unmarshal([]byte(stringOrNaN.ReplaceAllStringFunc(line, func(s string) string {
			if s[0] == '"' {
				return s
			}
			return "0"
		})), &object)
	}
	fields := map[string]string{}
	flatten("", object, fields)
	return fields, err
}

func flatten(prefix string, object map[string]any, fields map[string]string) {
	for name, value := range object {
		if name = prefix + name; len(name) > maxName {
			continue
		}
		switch v := value.(type) {
		case string:
			fields[name] = v
		case bool:
			fields[name] = strconv.FormatBool(v)
		case map[string]any:
			flatten(name+".", v, fields)
		}
	}
}
