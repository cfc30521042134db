package tier

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// TestRemove: it takes neither a cache that is in use, nor files that are no part of one.
func TestRemove(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := DefaultConfig()
	c.Dir, c.Capacity = t.TempDir(), 16<<20
	s, err := Open([]Config{c}, Options{ClusterID: "c"}, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	check(err)
	check(Remove(c.Dir))
	if !Exists(c.Dir) {
		t.Error("a cache that is in use was removed")
	}
	check(s.Close())
	check(os.WriteFile(filepath.Join(c.Dir, "notes"), nil, 0o600))
	check(Remove(c.Dir))
	check(os.Mkdir(filepath.Join(c.Dir, dataDir), 0o700))
	check(Remove(c.Dir))
	if names, err := os.ReadDir(c.Dir); err != nil || len(names) != 2 || Exists(c.Dir) {
		t.Errorf("left are %v (%v), want the user's data and notes", names, err)
	}
}
