package csi_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"millrace/launch/process"
)

// TestMounterSumsItsMounts: Prometheus reaches the mounter alone.
func TestMounterSumsItsMounts(t *testing.T) {
	n := startNode(t)
	var addresses map[string]string
	n.await("the mounter's address", func() bool {
		addresses, _ = process.Addresses(n.path("mounter"), "csi")
		return addresses != nil
	})
	wantWritten := func(want string) {
		t.Helper()
		n.await(want+" written bytes", func() bool { // a mount that is slow to answer lags behind
			resp, err := http.Get("http://" + addresses["http"] + "/metrics")
			n.must(err)
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			n.must(err)
			return strings.Contains(string(text), "\nmillrace_fuse_written_bytes_total "+want+"\n")
		})
	}
	n.must(n.publish())
	n.put("pods/v/new", "12345")
	wantWritten("5")
	wantWritten("5")
	n.unpublish()
	wantWritten("5")
	n.must(n.publish())
	n.put("pods/v/next", "123")
	wantWritten("8")
	n.unpublish()
}
