package openfile

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"millrace/internal/must"
)

func TestSearchForDescriptorsEndsWithItsBudget(t *testing.T) {
	t.Parallel()
	f, err := os.Create(filepath.Join(t.TempDir(), "marker"))
	must.OK(t, err)
	defer f.Close()
	var st syscall.Stat_t
	must.OK(t, syscall.Fstat(int(f.Fd()), &st))
	for budget, want := range map[int]bool{1 << 20: true, 1: false} {
		s := descriptorSearch{name: "marker", ino: st.Ino, budget: budget}
		if got := s.mayFind(strconv.Itoa(os.Getpid())); got != want {
			t.Errorf("with a budget of %d, the search reports %v", budget, got)
		}
	}
}
