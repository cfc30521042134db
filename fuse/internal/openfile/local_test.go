package openfile

import (
	"testing"
	"time"

	"millrace/fuse/internal/packtime"
	"millrace/internal/testmode"
)

func TestLocalFileIsAskedForWhenTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	var l local
	epoch, now := packtime.NewEpoch(), time.Now()
	if !l.later(epoch, now) || !l.later(epoch, testmode.SetBack(now.Add(2*LocalRetry), 3600)) {
		t.Error("the local file is not asked for")
	}
}
