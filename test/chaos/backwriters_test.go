package main

import (
	"context"
	"errors"
	"maps"
	"testing"
)

func TestWrongBucketsAreFound(t *testing.T) {
	r := &backWriter{
		nativeWriter: &nativeWriter{dir: "/w", files: map[string][]byte{"/w/f": []byte("new")}, abandoned: []string{"/w/failed"}},
		checkpoints:  []*checkpoint{{"/w/step", map[string][]byte{marker: {}}}},
	}
	right := map[string]version{"/w/": {}, "/w/f": versionOf([]byte("new")), "/w/step/": {}, "/w/step/" + marker: versionOf(nil), "/w/failed/f": {1}}
	if err := r.compare(right); err != nil {
		t.Error(err)
	}
	for path, v := range map[string]version{"/w/f": versionOf([]byte("old")), "/w/step/" + marker: {}, "/w/removed": {1}, "/w/step.tmp/": {1}} {
		wrong := maps.Clone(right)
		wrong[path] = v
		if err := r.compare(wrong); !errors.Is(err, errWrong) {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestEarlyMarkersAreFound(t *testing.T) {
	m := markerWatch{has: func(_ context.Context, path string) (bool, error) { return path != "/early/b", nil }}
	for _, dir := range []string{"/whole", "/early"} {
		m.watch(dir, []string{"a", "b"})
		m.arrives(t.Context(), dir+"/a")
		m.arrives(t.Context(), dir+"/"+marker)
		if checked, err := m.result(); checked == 0 || errors.Is(err, errWrong) != (dir == "/early") {
			t.Errorf("%s: %d were checked: %v", dir, checked, err)
		}
	}
}
