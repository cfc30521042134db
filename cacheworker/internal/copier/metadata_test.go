package copier

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/attr"
)

func TestAttributesOfARestoredObject(t *testing.T) {
	record := func(mode uint32, seconds int64) attr.Change {
		return attr.Change{Mode: &mode, UID: new(uint32(1)), GID: new(uint32(1)), MTime: new(time.Unix(seconds, 5))}
	}
	for name, c := range map[string]struct {
		record     attr.Change
		newer      bool
		mode, want string
	}{
		"no record":              {mode: "0104750", want: "750 2 100"},
		"chmod after the upload": {record: record(0o4755, 100), mode: "0100600", want: "4755 1 100"},
		"stored again":           {record: record(0o644, 100), newer: true, mode: "0100660", want: "640 1 100"},
		"another version":        {record: record(0o4755, 99), mode: "0104700", want: "700 2 100"},
		"written by rclone":      {record: record(0o600, 99), mode: "100777", want: "600 1 99"},
	} {
		f := &file{
			item:   &api.CopyItem{Object: true, Recorded: c.record.Mode != nil, Newer: c.newer},
			target: &api.CopyTarget{Tree: true, Attr: wire.FromChange(c.record)},
		}
		a := f.draft(map[string]string{metaPrefix + "mode": c.mode, metaPrefix + "uid": "2", metaPrefix + "mtime": "100.000000005"}).Attr
		if got := fmt.Sprintf("%o %d %d", *a.Mode, *a.UID, a.MTime.Unix()); got != c.want {
			t.Errorf("%s: mode, owner and time are %s, want %s", name, got, c.want)
		}
	}
}

func TestFullMetadataTakesNoAttributes(t *testing.T) {
	f := &file{to: &api.UFSMount{Uri: "s3://b"}, target: &api.CopyTarget{Attr: &api.AttrChange{Mode: new(uint32(0o600))}}}
	headers := map[string]string{metaPrefix + "mode": "train", metaPrefix + "long": strings.Repeat("x", 2000)}
	if d := f.draft(maps.Clone(headers)); d.Type != 0 || !maps.Equal(d.Headers, headers) {
		t.Errorf("the draft has the type %o and the headers %.20q", d.Type, d.Headers)
	}
}
