package e2e_test

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// A user who opens more connections than the process may have files stops nobody else.
func TestIdleConnectionsOfOneUser(t *testing.T) {
	testmode.Long(t)
	testenv.Require(t, testenv.Root)
	testenv.RequireCommand(t, "prlimit", "--version")
	for _, port := range [][2]string{{"master", "grpc"}, {"master", "raft"}, {"master", "http"}, {"worker", "grpc"}, {"worker", "data"}, {"worker", "http"}} {
		t.Run(port[0]+" "+port[1], func(t *testing.T) {
			t.Parallel()
			s := newStore(t)
			s.fill(t, "f", 100)
			u := newUp(t, s, false)
			u.Program.Enter = []string{"prlimit", "--nofile=400:400"}
			u.start()
			address := u.address(port[0], port[1])
			var last net.Conn
			for range 500 {
				nc, err := testenv.DialAs(t.Context(), 65534, "tcp", address)
				if err != nil {
					t.Fatal(err)
				}
				defer nc.Close() //nolint:gocritic // all stay open until the end
				last = nc
			}
			if err := last.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
				t.Fatal(err)
			}
			if _, err := io.ReadAll(last); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatal("the last connection was not closed")
			}
			for key, size := range s.objects {
				if got := u.run("cat", "/"+key); got != string(content(key, size)) {
					t.Errorf("cat %s: %q", key, got)
				}
			}
		})
	}
}
