package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/gateway/health"
	"millrace/internal/must"
	"millrace/test/harness"
)

// TestDoctorWithoutCluster: what is wrong is a problem in JSON and exit 1, and
// the other checks are made all the same, also with a bad configuration.
func TestDoctorWithoutCluster(t *testing.T) {
	dir := t.TempDir()
	config := filepath.Join(dir, "bad.toml")
	must.OK(t, os.WriteFile(config, []byte("[worker]\nno_such_key = 1\n"), 0o600))
	// With a bad configuration, it asks the master of the data directory, or else the default address.
	nobody, err := harness.FreeAddress(t.Context(), "127.0.0.1:0")
	must.OK(t, err)
	must.OK(t, os.WriteFile(filepath.Join(dir, "addresses.json"), fmt.Appendf(nil, `{"master-0": {"grpc": %q}}`, nobody), 0o600))
	for _, args := range [][]string{
		{"doctor", "-o", "json", "--masters", nobody},
		{"doctor", "-o", "json", "--config", config, "--data-dir", dir},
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
		if !strings.Contains(out.String(), nobody) {
			t.Errorf("%v: it has not asked %s:\n%s", args, nobody, &out)
		}
		the("passthrough")
		the("open files")
	}
}
