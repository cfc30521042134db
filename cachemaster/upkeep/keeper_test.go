package upkeep

import (
	"testing"

	"millrace/api"
)

// A worker numbers its disk at its first look at it, which a hang prevents.
func TestDiskThatHangsFromTheStartIsNamed(t *testing.T) {
	t.Parallel()
	k := keeperOf(3, "a1 b1 c1:boots")
	delete(k.disks, "c1")
	k.Hear("c1", &api.DiskReport{}, &api.RenewReply{})
	if m := k.refresh().members["c1"]; m.disk != nil || !m.Unheard {
		t.Fatalf("a report without content was taken: %+v", m)
	}
	const fault = "the disk hangs"
	k.Hear("c1", &api.DiskReport{Unfit: fault}, &api.RenewReply{})
	if m := k.refresh().members["c1"]; m.unfit() != fault || m.Unheard {
		t.Errorf("the worker counts as one that starts: %+v", m)
	}
}
