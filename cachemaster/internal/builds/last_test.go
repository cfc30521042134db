package builds

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"millrace/api"
	"millrace/cachemaster/fsm"
)

// TestLastBuildsForgets: what may be out of date is not relied on.
func TestLastBuildsForgets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, buildsFile), []byte(`{"masters":{"m":{"version":"v1"}},"workers":7}`), 0o600); err != nil {
		t.Fatal(err)
	}
	l := OpenLast(dir, slog.New(slog.DiscardHandler))
	if l.Master("m") != nil {
		t.Error("a damaged file is believed")
	}
	l.PutMaster("m", &api.Build{Version: "v1"})
	l.SetMasters(nil)
	if l.Master("m") != nil {
		t.Error("a master is remembered under an older leader")
	}
	l.PutWorker("stays", nil)
	l.PutWorker("goes", nil)
	l.DropRemoved(&fsm.State{Workers: map[string]fsm.Worker{"stays": {}, "goes": {}}}, &fsm.State{Workers: map[string]fsm.Worker{"stays": {}}})
	if l.Worker("stays") == nil || l.Worker("goes") != nil {
		t.Errorf("after a worker was forgotten: %+v", l.Known)
	}
}
