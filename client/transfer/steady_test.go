package transfer

import (
	"errors"
	"io"
	"os"
	"testing"

	"millrace/internal/must"
)

func TestOnlyOneVersionIsRead(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*os.File) error
		want   error
	}{
		"unchanged":   {func(*os.File) error { return nil }, nil},
		"appended to": {func(f *os.File) error { _, err := f.WriteAt([]byte("more"), 6); return err }, nil},
		"overwritten": {func(f *os.File) error { _, err := f.WriteAt([]byte("second"), 0); return err }, errChanged},
		"cut":         {func(f *os.File) error { return f.Truncate(3) }, errChanged},
	} {
		t.Run(name, func(t *testing.T) {
			p := t.TempDir() + "/f"
			must.OK(t, os.WriteFile(p, []byte("first!"), 0o600))
			f, err := os.OpenFile(p, os.O_RDWR, 0)
			must.OK(t, err)
			defer f.Close()
			fi, err := f.Stat()
			must.OK(t, err)
			r := newSteadyReader(f, fi)
			_, err = r.Read(make([]byte, 3))
			must.OK(t, errors.Join(err, tc.change(f)))
			if _, err := io.ReadAll(r); !errors.Is(err, tc.want) {
				t.Errorf("got %v, want %v", err, tc.want)
			}
		})
	}
}
