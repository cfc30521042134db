package console

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"testing"

	"millrace/internal/daemon"
	"millrace/internal/fairshare"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

func TestOneCallerCannotTakeAllRequests(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	authority := securitytest.New(t)
	s := &Server{security: authority.Transport(security.Master, "m"), underWay: fairshare.New(1), large: fairshare.New(1)}
	ops := daemon.NewOpsServer(l, s.security, daemon.NewRegistry(""), nil, slog.New(slog.DiscardHandler))
	ops.Handle("GET /stream", daemon.Everybody, s.protected(s.asCaller(func(w http.ResponseWriter, r *http.Request) error {
		writeEvent(w, "message", 1)
		<-r.Context().Done()
		return nil
	})))
	ops.Handle("POST /large", daemon.Everybody, s.protected(s.asCaller(func(w http.ResponseWriter, r *http.Request) error {
		_, err := io.Copy(io.Discard, r.Body)
		w.Header().Set("Held", strconv.Itoa(s.large.Held("ann")))
		return err
	})))
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	serving.Go(func() {
		if err := ops.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	resp, err := daemon.OpsClient(authority.Transport(security.Client, "ann")).
		Post("http://"+ops.Address()+"/large", jsonType, bytes.NewReader(make([]byte, smallBody+1)))
	if err != nil {
		t.Fatal(err)
	}
	if resp.Body.Close(); resp.Header.Get("Held") != "1" {
		t.Errorf("a large body is read without a slot: %s", resp.Status)
	}
	for i, c := range []struct {
		name   string
		served bool
	}{{"ann", true}, {"ann", false}, {"bob", true}} {
		resp, err := daemon.OpsClient(authority.Transport(security.Client, c.name)).Get("http://" + ops.Address() + "/stream")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { resp.Body.Close() })
		if (resp.StatusCode == http.StatusOK) != c.served {
			t.Errorf("request %d, of %s: %s", i+1, c.name, resp.Status)
		}
	}
}
