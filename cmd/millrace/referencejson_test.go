package main

import (
	"cmp"
	"encoding"
	"go/ast"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"millrace/cachemaster"
	"millrace/client"
	"millrace/client/transfer"
	"millrace/gateway/document"
	"millrace/gateway/health"
	"millrace/internal/testenv/reference"
	"millrace/launch/host"
)

// jsonOutput is what some commands print with -o json.
type jsonOutput struct {
	commands, form string
	of             any
}

func jsonOutputs() []jsonOutput {
	const one, array, lines = "one object", "an array", "an object on each line"
	return []jsonOutput{
		{"ls", array, document.Entry{}},
		{"mkdir", lines, document.Entry{}},
		{"stat", "one object; for several paths, one on each line", document.Stat{}},
		{"du", lines, document.Usage{}},
		{"free", lines, client.Freed{}},
		{"sync", lines, client.Synced{}},
		{"put, mv, rm", one, changeResult{}},
		{"flush", one, document.Flush{}},
		{"pending", array, document.Pending{}},
		{"recovery ls", array, client.RecoveryFile{}},
		{"locks", array, lockedRange{}},
		{"load, copy, jobs retry, jobs show, jobs cancel", "one object; with `--detach`, only its `id`", jobJSON{}},
		{"jobs set", "the `id` of", client.Job{}},
		{"jobs watch", lines, jobJSON{}},
		{"jobs ls", array, client.Job{}},
		{"jobs failures", lines, document.Failure{}},
		{"jobs schedules", array, client.Schedule{}},
		{"snapshot create, clone", one, client.Snapshot{}},
		{"snapshot create, clone", "with `--dry-run`, one object", client.SnapshotPlan{}},
		{"snapshot ls", one, snapshotList{}},
		{"snapshot diff", array, transfer.Difference{}},
		{"encode", one, client.EncodeProgress{}},
		{"fsck", lines, fsckFinding{}},
		{"fsck", "and on the last line", fsckSummary{}},
		{"rules set, rules rm, pin, unpin", lines, client.RuleChange{}},
		{"rules ls", array, client.Rule{}},
		{"ufs ls", array, client.UFSMount{}},
		{"status", one, statusJSON{}},
		{"top", lines, topFrame{}},
		{"trace", lines, traceLine{}},
		{"doctor", array, health.Finding{}},
		{"log-level", array, levelRow{}},
		{"workers ls", array, client.WorkerStatus{}},
		{"masters ls", array, client.GroupMember{}},
		{"masters backup", one, client.Backup{}},
		{"masters restore, masters recover", one, cachemaster.Salvage{}},
		{"access ls", array, client.Grant{}},
		{"access whoami", one, client.Caller{}},
		{"hosts ls", array, host.Member{}},
		{"tokens create", one, client.Token{}},
		{"tokens ls", array, client.Token{}},
		{"certs show", array, certificateJSON{}},
		{"config show", array, configRow{}},
		{"version", one, buildInfo{}},
	}
}

func describeJSON(t *testing.T, p *reference.Page) {
	t.Helper()
	d := &typeDescriber{docs: newDocReader(t), types: map[string]reflect.Type{}}
	var rows [][]string
	var described []string
	for _, o := range jsonOutputs() {
		described = append(described, strings.Split(o.commands, ", ")...)
		rows = append(rows, []string{"`" + strings.ReplaceAll(o.commands, ", ", "`, `") + "`", o.form, d.name(reflect.TypeOf(o.of))})
	}
	for _, c := range runnable(commandTree()) {
		if name := strings.TrimPrefix(c.CommandPath(), "millrace "); c.Flags().Lookup("output") != nil && !slices.Contains(described, name) {
			t.Errorf("jsonOutputs lacks %s", name)
		}
	}
	p.Text("# JSON output", "What commands print with `-o json`. Fields may be added, but none is removed or changed. "+
		"An optional one is left out when it is empty. Sizes are in bytes, and times follow RFC 3339. "+
		"A field that ends in `_base64` has the bytes of a path that is not valid UTF-8. The HTTP API has the same objects, and [openapi.json](../openapi.json) describes it.")
	p.Table([]string{"command", "prints", "object"}, rows)
	tables := map[string][][]string{}
	for len(tables) < len(d.types) { // describing one may find more
		for name, of := range maps.Clone(d.types) {
			tables[name] = d.fields(of)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		p.Text("## " + name)
		p.Table([]string{"field", "type", "meaning"}, tables[name])
	}
}

// typeDescriber has the objects that were named so far.
type typeDescriber struct {
	docs  *docReader
	types map[string]reflect.Type
}

func (d *typeDescriber) name(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return d.name(t.Elem())
	case t == reflect.TypeFor[time.Time]():
		return "time"
	case kind == reflect.String, t == reflect.TypeFor[[]byte](), t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return "string"
	case kind == reflect.Bool:
		return "boolean"
	case kind == reflect.Interface:
		return "any"
	case kind == reflect.Slice, kind == reflect.Array:
		return "array of " + d.name(t.Elem())
	case kind == reflect.Map:
		return "map of " + d.name(t.Elem())
	case kind != reflect.Struct:
		return "number"
	}
	name := t.Name()
	if other, taken := d.types[name]; taken && other != t || name == "" {
		d.docs.t.Fatalf("%v needs a name of its own", t)
	}
	d.types[name] = t
	return "[" + name + "](#" + strings.ToLower(name) + ")"
}

func (d *typeDescriber) fields(t reflect.Type) (rows [][]string) {
	if t == reflect.TypeFor[client.LeftOut]() { // it marshals itself
		return [][]string{{"`path`", "string", ""}, {"`failed`", "boolean", "It could not be read."}, {"`reason`", "string", ""}}
	}
	for f := range t.Fields() {
		key, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch inner := f.Type; {
		case key == "-", !f.IsExported() && !f.Anonymous:
		case f.Anonymous && key == "":
			if inner.Kind() == reflect.Pointer {
				inner = inner.Elem()
			}
			rows = append(rows, d.fields(inner)...)
		case strings.Contains(options, "omit"):
			rows = append(rows, []string{"`" + key + "`", d.name(inner) + ", optional", d.comment(t, f.Name)})
		default:
			rows = append(rows, []string{"`" + cmp.Or(key, f.Name) + "`", d.name(inner), d.comment(t, f.Name)})
		}
	}
	return rows
}

// comment returns that of a field, with the names that fields have in JSON.
func (d *typeDescriber) comment(t reflect.Type, field string) string {
	dir := strings.TrimPrefix(t.PkgPath(), "millrace/")
	d.docs.load(dir)
	st := d.docs.structs[dir][t.Name()]
	var shared string // a comment may describe the next fields too
	for _, f := range st.Fields.List {
		shared = cmp.Or(f.Doc.Text(), shared)
		if slices.ContainsFunc(f.Names, func(n *ast.Ident) bool { return n.Name == field }) {
			words := strings.Fields(f.Doc.Text() + " " + f.Comment.Text())
			if len(words) == 0 && slices.Contains(strings.FieldsFunc(shared, func(r rune) bool { return !unicode.IsLetter(r) }), field) {
				words = strings.Fields(shared)
			}
			for i, word := range words {
				bare := strings.TrimRight(word, ".,:;")
				if other, ok := t.FieldByName(bare); ok && other.Tag.Get("json") != "" {
					key, _, _ := strings.Cut(other.Tag.Get("json"), ",")
					words[i] = "`" + key + "`" + word[len(bare):]
				}
			}
			return strings.Join(words, " ")
		}
	}
	return ""
}
