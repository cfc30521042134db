package client

import (
	"testing"
	"time"

	"millrace/api"
)

func TestTimesOfEntries(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		ms   int64
		rest uint32
		want time.Time
	}{
		{0, 0, time.Time{}},
		{1_577_836_800_123, 0, time.Unix(1_577_836_800, 123_000_000)},
		{1_577_836_800_123, 456_790, time.Unix(1_577_836_800, 123_456_789)},
		{0, 1, time.Unix(0, 0)},
		{-1, 1_000_000, time.Unix(0, -1)},
	} {
		e, err := entryOf(&api.Entry{Path: []byte("/d"), Type: api.FileType_FILE_TYPE_DIR, MtimeMs: tc.ms, MtimeRest: tc.rest}, 0, time.Now())
		if err != nil || !e.MTime.Equal(tc.want) {
			t.Errorf("%d ms and %d: %+v, %v, want %v", tc.ms, tc.rest, e, err, tc.want)
		}
	}
}

// TestValidityUnderWriteBack: only the files of the tree change without an invalidation.
func TestValidityUnderWriteBack(t *testing.T) {
	t.Parallel()
	inTree := &api.Attr{Inode: &api.Inode{Number: 7}}
	for _, tc := range []struct {
		kind  api.FileType
		attr  *api.Attr
		valid bool
	}{
		{api.FileType_FILE_TYPE_FILE, nil, true},
		{api.FileType_FILE_TYPE_DIR, inTree, true},
		{api.FileType_FILE_TYPE_FILE, inTree, false},
	} {
		e, err := entryOf(&api.Entry{Path: []byte("/d"), Type: tc.kind, FileId: make([]byte, 16), Attr: tc.attr, WriteBack: true}, 1000, time.Now())
		if err != nil || e.ValidUntil.IsZero() == tc.valid {
			t.Errorf("%v with %v: %+v, %v", tc.kind, tc.attr, e, err)
		}
	}
}
