package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"millrace/internal/testenv"
)

func TestMoveInBucket(t *testing.T) { scriptInBucket(t, "move", "data") }

func TestRemoveInBucket(t *testing.T) { scriptInBucket(t, "remove", "trees") }

func TestLoadListsInBucket(t *testing.T) { scriptInBucket(t, "loadlists", "lists") }

// scriptInBucket runs a script against a real S3 server. Its command "refusedeletes SUFFIX
// [batches]" has the server refuse a DELETE of the keys that end so, and all DeleteObjects.
// "maketree KEY" replaces an object by one below its name, past the cluster.
func scriptInBucket(t *testing.T, script, bucket string) {
	t.Helper()
	t.Parallel()
	server := testenv.StartS3(t)
	objects := server.Bucket(t, bucket)
	proxy := testenv.Proxy(t, server.Endpoint)
	refuse := func(_ *testscript.TestScript, _ bool, args []string) {
		proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
			if r.Method == http.MethodDelete && strings.HasSuffix(r.URL.Path, args[0]) {
				return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
			}
			if r.URL.Query().Has("delete") && len(args) > 1 {
				return testenv.Fault{Status: http.StatusNotImplemented, Code: "NotImplemented"}
			}
			return testenv.Fault{}
		})
	}
	makeTree := func(_ *testscript.TestScript, _ bool, args []string) {
		objects.Delete(t, args[0])
		objects.Put(t, args[0]+"/part-0", []byte("1"))
	}
	testscript.Run(t, testscript.Params{
		Files:               []string{"testdata/bucket/" + script + ".txtar"},
		RequireExplicitExec: true,
		Setup: func(e *testscript.Env) error {
			e.Vars = append(e.Vars, server.Env()...)
			e.Setenv("HOME", e.WorkDir)
			e.Setenv("AWS_EC2_METADATA_DISABLED", "true")
			e.Setenv("S3", proxy.Endpoint)
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"addresses": addresses, "waitfor": waitFor, "jsonfield": jsonField, "refusedeletes": refuse, "maketree": makeTree,
		},
	})
}
