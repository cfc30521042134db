package fuse

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/protocol"
)

// describe returns what encoding/gob goes by. Types of the released API and of the kernel do not change.
func describe(t reflect.Type, indent string) string {
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return describe(t.Elem(), indent)
	case kind == reflect.Slice:
		return "[]" + describe(t.Elem(), indent)
	case kind == reflect.Func:
		return "sequence of " + describe(t.In(0).In(0), indent)
	case kind == reflect.Map:
		return "map[" + describe(t.Key(), indent) + "]" + describe(t.Elem(), indent)
	case kind != reflect.Struct:
		return kind.String()
	case slices.Contains([]string{"time.Time", "client.Entry", "client.WriteOptions", "attr.Attr", "fuse.InitIn"}, t.String()):
		return t.String()
	}
	lines := []string{"struct"}
	for f := range t.Fields() {
		if f.Type == reflect.SliceOf(t) {
			lines = append(lines, indent+f.Name+" []itself")
		} else if f.IsExported() {
			lines = append(lines, indent+f.Name+" "+describe(f.Type, indent+"\t"))
		}
	}
	return strings.Join(lines, "\n")
}

// A field that is renamed would be lost silently in an upgrade.
func TestStateKeepsItsFields(t *testing.T) {
	ofClient, _ := reflect.TypeFor[client.Handover]().FieldByName("state")
	got := fmt.Sprintf("protocol %d\nmount %s\nclient %s\n", protocol.Number, describe(reflect.TypeFor[state](), "\t"), describe(ofClient.Type, "\t"))
	if want, err := os.ReadFile("testdata/state.txt"); string(want) != got {
		t.Errorf("testdata/state.txt may only get new lines while the protocol number stays, and has to be (%v):\n%s", err, got)
	}
}
