package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"millrace/internal/testenv"
)

// TestMoveInBucket runs a script against a real S3 server. Its command
// "refusedeletes SUFFIX" has the server refuse to delete the keys that end so.
func TestMoveInBucket(t *testing.T) {
	server := testenv.StartS3(t)
	if err := server.CreateBucket(t.Context(), "data"); err != nil {
		t.Fatal(err)
	}
	proxy := testenv.Proxy(t, server.Endpoint)
	refuse := func(_ *testscript.TestScript, _ bool, args []string) {
		proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
			if r.Method == http.MethodDelete && strings.HasSuffix(r.URL.Path, args[0]) {
				return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
			}
			return testenv.Fault{}
		})
	}
	testscript.Run(t, testscript.Params{
		Files:               []string{"testdata/bucket/move.txtar"},
		RequireExplicitExec: true,
		Setup: func(e *testscript.Env) error {
			e.Vars = append(e.Vars, server.Env()...)
			e.Setenv("HOME", e.WorkDir)
			e.Setenv("AWS_EC2_METADATA_DISABLED", "true")
			e.Setenv("S3", proxy.Endpoint)
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"addresses": addresses, "waitfor": waitFor, "jsonfield": jsonField, "refusedeletes": refuse,
		},
	})
}
