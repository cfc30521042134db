package cluster

import (
	"path/filepath"
	"strings"
	"testing"

	"millrace/internal/must"
)

// TestUploadsWaitForAnOperatorAfterARestore: a change that was pending at the backup may be outdated.
func TestUploadsWaitForAnOperatorAfterARestore(t *testing.T) {
	t.Parallel()
	n := prepareNative(t, 1, 1, nil).overBucket(t, "1")
	local, master := t.TempDir(), n.Masters()[0]
	file, backup := filepath.Join(local, "f"), filepath.Join(local, "backup")
	putFile(t, file, []byte("pending"))
	n.keepPending()
	for _, name := range []string{"f", "replaced", "new/first"} {
		n.run(t, "put", file, "/back/"+name)
	}
	n.Workers()[0].Kill()
	n.run(t, "masters", "backup", backup)

	master.Kill()
	n.proxy.Inject(nil)
	newer := []string{"replaced", "new/second"}
	for _, key := range newer { // as the lost masters might have
		n.put(t, key, []byte("newer"))
	}
	must.OK(t, master.Wipe())
	n.run(t, "masters", "--config", master.ConfigFile(), "restore", backup)
	launch(t, master)
	launch(t, n.Workers()[0])
	n.awaitServing(t)
	for _, key := range newer {
		if got := n.run(t, "cat", "/back/"+key); got != "newer" {
			t.Errorf("%s has %q, but the bucket has a newer file", key, got)
		}
	}
	if got := n.run(t, "cat", "/back/f"); got != "pending" {
		t.Errorf("the pending file has %q", got)
	}
	eventually(t, "the status says how to go on", func() bool { return strings.Contains(n.run(t, "status"), "flush --resume") })
	_, err := n.Run(bounded(t), "flush", "--timeout", "3s")
	if err == nil || !strings.Contains(err.Error(), "flush --resume") {
		t.Errorf("a flush without --resume: %v", err)
	}
	n.holds(t, "f", nil)
	_, err = n.Run(bounded(t), "flush", "--resume", "--timeout", waitTimeout.String(), "/back")
	if err == nil || !strings.Contains(err.Error(), "conflict") {
		t.Errorf("the flush does not report the replaced file: %v", err)
	}
	n.holds(t, "f", []byte("pending"))
	n.holds(t, "new/first", []byte("pending"))
	n.holds(t, "replaced", []byte("newer"))
}
