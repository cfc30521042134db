package rig

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	"millrace/internal/must"
)

func TestAGrowingLogCountsEachRequestOnce(t *testing.T) {
	const text = "- b [t] 127.0.0.1 k ID s3_GetObject a.bin /b/a.bin 200 - 0\n" +
		"- b [t] 127.0.0.1 k ID s3_GetObject b.bin /b/b.bin 206 - 0\n" +
		"- b [t] 127.0.0.1 k ID s3_HeadObject b.bin /b/b.bin 200 - 0\n" +
		"- b [t] 127.0.0.1 k ID s3_PutObject d/ /b/d/ 200 - 0\n" +
		"- - [t] 127.0.0.1 k ID - - / 400 - 0\n"
	for about, want := range map[string]map[string]int64{
		"":      {"GetObject": 2, "HeadObject": 1, "PutDirectory": 1},
		"a.bin": {"GetObject": 1},
	} {
		log := AccessLog{Path: filepath.Join(t.TempDir(), "log"), About: about}
		for _, n := range []int{0, 30, 100, len(text)} {
			must.OK(t, os.WriteFile(log.Path, []byte(text[:n]), 0o600))
			got, err := log.Count()
			if must.OK(t, err); n == len(text) && !maps.Equal(got, want) {
				t.Errorf("about %q: %v, want %v", about, got, want)
			}
		}
	}
}
