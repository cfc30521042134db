package main

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/gateway/health"
)

// TestDoctorWithoutCluster: what is wrong is a problem in JSON and exit 1, and
// the other checks are made all the same, also with a bad configuration.
func TestDoctorWithoutCluster(t *testing.T) {
	config := filepath.Join(t.TempDir(), "bad.toml")
	if err := os.WriteFile(config, []byte("[worker]\nno_such_key = 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"doctor", "-o", "json", "--masters", "127.0.0.1:1"},
		{"doctor", "-o", "json", "--config", config},
	} {
		var out, stderr bytes.Buffer
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		code := run(ctx, args, strings.NewReader(""), &out, &stderr)
		cancel()
		var found []health.Finding
		if err := json.Unmarshal(out.Bytes(), &found); err != nil || code != exitFailed {
			t.Fatalf("%v: exit %d, %v\n%s%s", args, code, err, &out, &stderr)
		}
		the := func(check string) health.Finding {
			t.Helper()
			list := slices.DeleteFunc(slices.Clone(found), func(f health.Finding) bool { return f.Check != check })
			if len(list) != 1 {
				t.Fatalf("%d findings of %q in %+v", len(list), check, found)
			}
			return list[0]
		}
		wantBad := "cluster"
		if args[3] == "--config" {
			wantBad = "configuration"
		}
		if f := the(wantBad); f.State != health.Problem || f.Advice == "" {
			t.Errorf("%+v", f)
		}
		the("passthrough")
		the("open files")
	}
}
