package process

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"millrace/internal/daemon"
	"millrace/internal/must"
)

// script returns a program that does what a shell script says.
func script(t *testing.T, text string) Program {
	t.Helper()
	name := filepath.Join(t.TempDir(), "millrace")
	must.OK(t, os.WriteFile(name, []byte("#!/bin/sh\n"+text), 0o700))
	return Program{Binary: name}
}

// TestStart: the addresses that count are those of this start.
func TestStart(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	dir := t.TempDir()
	must.OK(t, os.WriteFile(filepath.Join(dir, daemon.AddressesFile), []byte(`{"worker-0": {"http": "127.0.0.1:1"}}`), 0o600))
	p := script(t, `test "$*" = "worker --data-dir $DIR" && echo "{\"worker-0\": {\"http\": \"$HTTP\"}}" > "$DIR/new" && mv "$DIR/new" "$DIR/addresses.json"
exec sleep 1000`)
	address := strings.TrimPrefix(server.URL, "http://")
	p.Env = []string{"DIR=" + dir, "HTTP=" + address}
	r, err := p.Start(t.Context(), "worker", dir, nil, "--data-dir", dir)
	must.OK(t, err)
	defer r.Kill()
	if r.Address("http") != address || !r.Running() {
		t.Errorf("it listens at %q, want %q; running: %v", r.Address("http"), address, r.Running())
	}
}

// TestStartFails: what a role that ends at once was is in the error.
func TestStartFails(t *testing.T) {
	_, err := script(t, "exit 3").Start(t.Context(), "master", t.TempDir(), nil)
	if err == nil || !strings.Contains(err.Error(), "start the master: ") || !strings.Contains(err.Error(), "exit status 3") {
		t.Error(err)
	}
}

func TestRun(t *testing.T) {
	p := script(t, `echo "$0 $* $MILLRACE_MASTERS $MORE"; exit $1`)
	p.Masters, p.Env, p.Enter = []string{"a:1", "b:2"}, []string{"MORE=more"}, []string{"env", "MORE=less"}
	var out bytes.Buffer
	must.OK(t, p.Run(t.Context(), &out, nil, "0", "x"))
	if want := p.Binary + " 0 x a:1,b:2 less\n"; out.String() != want {
		t.Errorf("it wrote %q, want %q", out.String(), want)
	}
	if err := p.Run(t.Context(), nil, nil, "7"); err == nil || err.Error() != "millrace 7: exit status 7" {
		t.Error(err)
	}
}
