package launch

import (
	"errors"
	"strings"
	"testing"

	"millrace/internal/hostmem"
	"millrace/internal/size"
	"millrace/tier"
)

func TestMemoryRefused(t *testing.T) {
	have, err := hostmem.Read()
	if err != nil {
		t.Fatal(err)
	}
	w := Worker{Memory: size.Bytes(have.Total + 1)}
	if _, err := w.memory(true, "/data"); err == nil || !strings.Contains(err.Error(), "of memory (give less with --memory") {
		t.Errorf("more than the machine has: %v", err)
	}
	w = Worker{Memory: size.MiB, Tiers: []tier.Config{{Dir: "/ram", Medium: tier.Memory}}}
	var wrong *SettingsError
	if _, err := w.memory(true, "/data"); !errors.As(err, &wrong) || !strings.Contains(err.Error(), "/ram") {
		t.Errorf("beside a directory in memory: %v", err)
	}
}
