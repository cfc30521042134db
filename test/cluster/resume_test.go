package cluster

import (
	"path/filepath"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testmode"
)

// TestUploadsWaitForAnOperatorAfterARestore: a change that was pending at the backup may be outdated.
func TestUploadsWaitForAnOperatorAfterARestore(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 1, 1, nil).overBucket(t, "1")
	local, master := t.TempDir(), n.Masters()[0]
	file, backup := filepath.Join(local, "f"), filepath.Join(local, "backup")
	putFile(t, file, []byte("pending"))
	n.keepPending()
	n.run(t, "put", file, "/back/f")
	n.Workers()[0].Kill()
	n.run(t, "masters", "backup", backup)

	master.Kill()
	n.proxy.Inject(nil)
	must.OK(t, master.Wipe())
	n.run(t, "masters", "--config", master.ConfigFile(), "restore", backup)
	launch(t, master)
	launch(t, n.Workers()[0])
	n.awaitServing(t)
	eventually(t, "the status says how to go on", func() bool { return strings.Contains(n.run(t, "status"), "flush --resume") })
	_, err := n.Run(bounded(t), "flush", "--timeout", "3s")
	if err == nil || !strings.Contains(err.Error(), "flush --resume") {
		t.Errorf("a flush without --resume: %v", err)
	}
	n.holds(t, "f", nil)
	n.run(t, "flush", "--resume", "--timeout", waitTimeout.String(), "/back")
	n.holds(t, "f", []byte("pending"))
}
