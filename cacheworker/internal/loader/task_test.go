package loader

import (
	"log/slog"
	"strings"
	"testing"

	"millrace/internal/errs"
	"millrace/tier"
)

// TestNoSpaceNamesAFullFileSystem: where the capacity is more than there is
// space for, that is said too.
func TestNoSpaceNamesAFullFileSystem(t *testing.T) {
	cfg := tier.DefaultConfig()
	cfg.Dir, cfg.Capacity, cfg.FreeShare = t.TempDir(), 1<<60, 0
	store, err := tier.Open([]tier.Config{cfg}, tier.Options{}, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	k := &task{Config: &Config{Tier: store}}
	if err := k.noSpace(errs.NoSpace); !strings.Contains(err.Error(), "; its file system has space for ") {
		t.Error(err)
	}
}
