package client_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// outside is a program of another module that uses the SDK as docs/sdk-go.md says.
const outside = `package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"

	"millrace/client"
)

func main() {
	cfg := client.DefaultConfig()
	cfg.Masters = os.Args[1:2]
	c, err := client.Dial(context.Background(), cfg, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		panic(err)
	}
	defer c.Close()
	for _, path := range os.Args[2:] {
		f, err := c.Open(context.Background(), path)
		if errors.Is(err, client.ErrNotFound) {
			fmt.Println("nothing at", path)
			continue
		}
		if err != nil {
			panic(err)
		}
		text, err := io.ReadAll(io.NewSectionReader(f, 0, f.Size()))
		fmt.Println(string(text), err, f.Close())
	}
}
`

// TestAnotherModule builds a program of another module, outside of this tree, and
// lets it read from a real cluster.
//
// No network is asked: what the program is built of is what the client is, and so
// in the module cache wherever this test was built. The checksums of that are in
// this module's go.sum.
func TestAnotherModule(t *testing.T) {
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	sums, err := os.ReadFile(filepath.Join(root, "go.sum"))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"main.go": outside,
		"go.mod":  fmt.Sprintf("module example.com/reader\n\ngo 1.27.0\n\nrequire millrace v0.0.0\n\nreplace millrace => %q\n", root),
		"go.sum":  string(sums),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", "reader", ".")
	build.Dir = dir
	build.Env = append(os.Environ(), "GOFLAGS=-mod=mod -trimpath", "GOPROXY=off", "GOWORK=off", "GOTOOLCHAIN=local", "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c, err := launch(map[string]string{"a/b": "what it says"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.stop)
	out, err := exec.CommandContext(t.Context(), filepath.Join(dir, "reader"), c.masters[0], "/a/b", "/none").CombinedOutput()
	if want := "what it says <nil> <nil>\nnothing at /none\n"; err != nil || string(out) != want {
		t.Errorf("%v; it printed %q, want %q", err, strings.TrimSpace(string(out)), want)
	}
}
