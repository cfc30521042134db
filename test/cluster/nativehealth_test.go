package cluster

import (
	"encoding/json"
	"fmt"
	"regexp"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// awaitOutput runs a command until what it prints matches, whether it fails or not.
func (n *native) awaitOutput(t *testing.T, pattern string, args ...string) {
	t.Helper()
	want := regexp.MustCompile(pattern)
	must.OK(t, harness.Until(bounded(t), func() error {
		out, err := n.Run(bounded(t), args...)
		if all := fmt.Sprintln(out, err); !want.MatchString(all) {
			return fmt.Errorf("%v does not print %s:\n%s", args, pattern, all)
		}
		return nil
	}))
}

func TestMissingCopiesAreShownUntilADrainHasReplacedThem(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 3, 3, func(cfg *Config) { cfg.Env = append(cfg.Env, "MILLRACE_MASTER_SUSPECT_AFTER=3s") }).begin(t)
	must.OK(t, writeWhole(bounded(t), n.on(t, 0), "/scratch/f", content("f", 4096)))
	n.awaitOutput(t, `/scratch +3 +4.0 KiB +12 KiB +0 B +0 B\n`, "status")
	victim, err := n.Worker(bounded(t), n.Workers()[2])
	must.OK(t, err)
	n.Workers()[2].Kill()

	for _, master := range n.Addresses() {
		n.awaitOutput(t, `(?s)/scratch +3 +4.0 KiB +\S+ KiB +4.0 KiB +0 B\n.*2 failure domains take copies`, "status", "--masters", master)
	}
	n.awaitOutput(t, `warning +copies of /scratch +4.0 KiB has fewer than 3 copies\s+-> .*millrace fsck /scratch`, "doctor")
	n.awaitOutput(t, `(?s)replicas of /scratch cannot move.*worker `+victim.ID+` still has \d+ replica`, "workers", "drain", victim.ID, "--wait", "300ms")

	spare, err := n.AddWorker()
	must.OK(t, err)
	launch(t, spare)
	n.run(t, "workers", "drain", victim.ID, "--wait", waitTimeout.String())
	n.awaitOutput(t, victim.ID+`.* 0 +0 B `, "workers", "ls")
	eventually(t, "the file has three copies", func() bool {
		var st struct {
			Native *client.NativeStatus `json:"native"`
		}
		must.OK(t, json.Unmarshal([]byte(n.run(t, "status", "-o", "json")), &st))
		return st.Native != nil && st.Native.UFS[0].DegradedBytes == 0 && st.Native.UFS[0].StoredBytes >= 3*4096
	})
}
