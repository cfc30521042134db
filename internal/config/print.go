package config

import (
	"fmt"
	"io"
	"iter"
	"reflect"
	"slices"
	"strings"
)

// WriteValues prints the struct that v points to as a TOML file that Load reads
// back to the same values, without documentation.
func WriteValues(w io.Writer, v any) error {
	p := &printer{w: w}
	p.table(reflect.ValueOf(v).Elem(), "")
	return p.err
}

// WriteDefault prints the struct that v points to as a documented TOML file: first the
// keys in common, in that order, and then all others under the heading "Advanced". doc
// returns the text of a table or key by its path.
//
// TOML cannot open a table twice, so keys have their full dotted names. Arrays of tables
// are empty by default, and are printed commented out, from elements: inline with their
// common keys in the first part, and with all keys at the end, where their headers
// capture no other key.
func WriteDefault(w io.Writer, v any, elements map[string]any, doc func(path string) string, common []string) error {
	p := &printer{w: w, doc: doc}
	keys, arrays := flatten(reflect.ValueOf(v).Elem(), "", elements)
	all := slices.Concat(keys, arrays)
	p.heading("Common settings")
	for _, path := range common {
		i := slices.IndexFunc(all, func(f field) bool { return f.name == path })
		switch {
		case i >= len(keys):
			p.inlineArray(all[i], common)
		case i >= 0:
			p.key(all[i])
		case !slices.Contains(common, parent(path)):
			return fmt.Errorf("common key %s does not exist", path)
		}
	}
	p.heading("Advanced")
	for _, f := range keys {
		if !slices.Contains(common, f.name) {
			p.key(f)
		}
	}
	for _, a := range arrays {
		p.line("")
		p.comment(a.name+" with all its keys. Use either this form or the inline one above.", doc(a.name))
		p.line("#[[%s]]", a.name)
		for _, f := range fields(a.value) {
			p.line("")
			p.comment(doc(join(a.name, f.name)))
			p.line("#%s = %s", f.name, literal(f.value))
		}
	}
	return p.err
}

// Defaults yields the path and the value, as TOML has it, of each key of the struct that v points to. The keys
// of a table come together.
func Defaults(v any, elements map[string]any) iter.Seq2[string, string] {
	keys, arrays := flatten(reflect.ValueOf(v).Elem(), "", elements)
	for _, a := range arrays {
		inner, _ := flatten(a.value, a.name, elements)
		keys = append(keys, inner...)
	}
	slices.SortStableFunc(keys, func(a, b field) int { return strings.Compare(parent(a.name), parent(b.name)) })
	return func(yield func(string, string) bool) {
		for _, k := range keys {
			if !yield(k.name, literal(k.value)) {
				return
			}
		}
	}
}

// flatten returns the leaves below v, and a default element of each array of tables. Their
// names are full paths.
func flatten(v reflect.Value, path string, elements map[string]any) (keys, arrays []field) {
	for _, f := range fields(v) {
		at := join(path, f.name)
		switch t := f.value.Type(); {
		case isLeaf(t):
			keys = append(keys, field{at, f.value})
		case isArray(t):
			el := reflect.New(t.Elem()).Elem()
			if x, ok := elements[at]; ok {
				el.Set(reflect.ValueOf(x))
			}
			arrays = append(arrays, field{at, el})
		default:
			k, a := flatten(f.value, at, elements)
			keys, arrays = append(keys, k...), append(arrays, a...)
		}
	}
	return keys, arrays
}

func parent(path string) string { return path[:max(strings.LastIndexByte(path, '.'), 0)] }

// lineWidth is the length of a comment's text, in bytes.
const lineWidth = 76

type printer struct {
	w       io.Writer
	doc     func(string) string
	section string // the table of the last key
	err     error
}

func (p *printer) line(format string, a ...any) {
	if p.err == nil {
		_, p.err = fmt.Fprintf(p.w, format+"\n", a...)
	}
}

// comment prints each text that is not empty, beginning on a new line.
func (p *printer) comment(texts ...string) {
	for _, text := range texts {
		for line := range strings.Lines(wrap(text, lineWidth)) {
			p.line("# %s", strings.TrimSuffix(line, "\n"))
		}
	}
}

func (p *printer) heading(title string) {
	rule := strings.Repeat("=", lineWidth)
	p.line("\n# %s\n# %s\n# %s", rule, title, rule)
	p.section = ""
}

// introduce prints what precedes a key: the text of its table, if that changes, and its own.
func (p *printer) introduce(path string) {
	if table := parent(path); table != p.section {
		p.section = table
		p.line("\n# -- %s %s", table, strings.Repeat("-", max(lineWidth-len(table)-len("--  "), 0)))
		p.comment(p.doc(table))
	}
	p.line("")
	p.comment(p.doc(path))
}

func (p *printer) key(f field) {
	p.introduce(f.name)
	p.line("%s = %s", f.name, literal(f.value))
}

func (p *printer) inlineArray(a field, common []string) {
	p.introduce(a.name)
	var pairs []string
	for _, f := range fields(a.value) {
		if at := join(a.name, f.name); slices.Contains(common, at) {
			p.comment(p.doc(at))
			pairs = append(pairs, f.name+" = "+literal(f.value))
		}
	}
	p.line("#%s = [\n#  { %s },\n#]", a.name, strings.Join(pairs, ", "))
}

// table prints the values of a struct, with a header for each table in it.
func (p *printer) table(v reflect.Value, path string) {
	all := fields(v)
	for _, f := range all {
		if isLeaf(f.value.Type()) {
			p.line("\n%s = %s", f.name, literal(f.value))
		}
	}
	for _, f := range all {
		switch at := join(path, f.name); {
		case isArray(f.value.Type()):
			for i := range f.value.Len() {
				p.line("\n[[%s]]", at)
				p.table(f.value.Index(i), at)
			}
		case !isLeaf(f.value.Type()):
			p.line("\n[%s]", at)
			p.table(f.value, at)
		}
	}
}

// wrap breaks text into lines of at most width bytes, at blanks.
func wrap(text string, width int) string {
	var b strings.Builder
	n := 0
	for word := range strings.FieldsSeq(text) {
		switch {
		case n == 0:
		case n+1+len(word) > width:
			b.WriteByte('\n')
			n = 0
		default:
			b.WriteByte(' ')
			n++
		}
		b.WriteString(word)
		n += len(word)
	}
	return b.String()
}
