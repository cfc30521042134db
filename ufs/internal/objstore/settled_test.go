package objstore

import (
	"testing"
	"time"

	"millrace/ufs"
)

func TestSettledByTag(t *testing.T) {
	now := time.Now()
	for _, etag := range []string{`"abc"`, `W/"abc"`, "", tagTime + "1"} {
		v := Object{ETag: etag, Modified: now}
		if got := ufs.SettledByTag("s3://bucket", v.Tag()); got == v.unsettled(now) {
			t.Errorf("a new object with the ETag %q is settled by its tag: %v", etag, got)
		}
	}
}
