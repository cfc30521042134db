package attr

import (
	"bytes"
	"encoding/gob"
	"errors"
	"reflect"
	"testing"
	"time"

	"millrace/internal/must"
)

func TestFlatChangeKeepsZeros(t *testing.T) {
	for _, want := range []Change{{}, {
		Mode: new(uint32(0)), UID: new(uint32(0)), GID: new(uint32(7)), MTime: new(time.Unix(0, 0).UTC()), ACL: new(ACL("")), Umasked: 0o22,
		Xattrs: map[string][]byte{"removed": nil, "empty": {}, "\xff": {0xff}},
	}} {
		var wire bytes.Buffer
		var got FlatChange
		must.OK(t, errors.Join(gob.NewEncoder(&wire).Encode(Flatten(want)), gob.NewDecoder(&wire).Decode(&got)))
		if !reflect.DeepEqual(got.Change(), want) {
			t.Errorf("got %+v, want %+v", got.Change(), want)
		}
	}
}
