package main

import (
	"strings"
	"testing"

	"millrace/client"
)

func TestSyncSaysWhatItDoesNotKnow(t *testing.T) {
	s := &client.Synced{
		Path: "/d", Files: 9, Added: 3, AddedPaths: []string{"/d/a"}, Uncompared: 6,
		Heard: 1, Silent: []string{"mount /mnt/x on gpu7"}, SilentMasters: []string{"m2"},
	}
	var out strings.Builder
	f := (&printer{stdout: &out, stderr: &out}).failures()
	reportSyncFailures(f, s)
	if f.end() == nil {
		t.Error("a silent mount is no failure")
	}
	text := syncText(s) + out.String()
	for _, want := range []string{"added    2 more", "confirmed by 1 of 2", "no earlier metadata for 6 files", "mount /mnt/x on gpu7 has not", "warning: master m2"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not in\n%s", want, text)
		}
	}
}
