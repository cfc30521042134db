package modes

import (
	"testing"

	"millrace/internal/access"
	"millrace/internal/attr"
)

func TestCopyOpensNothing(t *testing.T) {
	type file struct{ mode, uid, gid uint32 }
	for from, want := range map[file]file{
		{0o6750, 1, 20}: {0o6750, 1, 20},
		{0o6755, 0, 0}:  {0o755, 1, 10},
		{0o2660, 1, 30}: {0o600, 1, 10},
		{0o664, 2, 30}:  {0o644, 1, 10},
		{0o040, 2, 20}:  {0o440, 1, 20},
	} {
		a := Copied(access.DecodeAccount("1,10,20"), attr.Change{Mode: &from.mode, UID: &from.uid, GID: &from.gid}, false)
		if got := (file{*a.Mode, *a.UID, *a.GID}); got != want {
			t.Errorf("a copy of %o is %o, want %o", from, got, want)
		}
	}
}
