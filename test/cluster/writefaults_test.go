package cluster

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/bench/rig"
	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

func answer(status int, code string) func(*http.Request) testenv.Fault {
	return func(r *http.Request) testenv.Fault {
		_, _ = io.Copy(io.Discard, r.Body) // else the sender may see a reset instead
		return testenv.Fault{Status: status, Code: code}
	}
}

func loseAnswer(*http.Request) testenv.Fault { return testenv.Fault{LoseAnswer: true} }

func writesSurviveFaultsOfS3(t *testing.T, w *writing) {
	cl, old := w.on(t, 0), []byte("old")
	busy, conflict, changed := answer(503, "SlowDown"), answer(409, "ConditionalRequestConflict"), answer(412, "PreconditionFailed")
	for name, c := range map[string]struct {
		size    int64
		request func(*http.Request) bool
		fault   func(*http.Request) testenv.Fault
		options client.WriteOptions
	}{
		"503 of a PUT":        {size: onePut, request: isCommit, fault: busy},
		"503 of a part":       {size: inParts, request: isPart, fault: busy},
		"503 of a completion": {size: inParts, request: isCommit, fault: busy},
		"409 of a PUT":        {size: onePut, request: isCommit, fault: conflict},
		"409 of a completion": {size: inParts, request: isCommit, fault: conflict},
		"412 of a PUT":        {size: onePut, request: isCommit, fault: changed},
		"412 of a completion": {size: inParts, request: isCommit, fault: changed},
		// Unless these know their own success, they report a conflict or append twice.
		"lost answer of an exclusive PUT": {onePut, isCommit, loseAnswer, client.WriteOptions{Exclusive: true}},
		"lost answer of an append":        {onePut, isCommit, loseAnswer, client.WriteOptions{Keep: true}},
		"lost answer of a completion":     {inParts, isCommit, loseAnswer, client.WriteOptions{Keep: true}},
	} {
		t.Run(name, func(t *testing.T) {
			path, data := "/"+name, content(name, c.size)
			want := data
			if c.options.Keep {
				must.OK(t, writeWhole(bounded(t), cl, path, old))
				want = slices.Concat(old, data)
			}
			happened := w.once(t, c.request, c.fault)
			must.OK(t, writeWith(bounded(t), cl, path, c.options, data))
			happened()
			w.holds(t, path, want)
			w.leavesNoUpload(t)
		})
	}
}

func writesThatS3Refuses(t *testing.T, w *writing) {
	cl, old := w.on(t, 0), []byte("old")
	w.bucket.Put(t, "model", old)
	for _, c := range []struct {
		size   int64
		status int
		code   string
		kind   error
	}{
		{onePut, 403, "AccessDenied", client.ErrPermission},
		{inParts, 403, "AccessDenied", client.ErrPermission},
		{onePut, 507, "InsufficientStorage", client.ErrNoSpace},
	} {
		t.Run(fmt.Sprint(c.status, " for ", c.size), func(t *testing.T) {
			w.proxy.Inject(func(r *http.Request, _ string) (f testenv.Fault) {
				if isCommit(r) {
					f = answer(c.status, c.code)(r)
				}
				return f
			})
			f := draft(t, cl, "/model", client.WriteOptions{}, content("new", c.size))
			wantFailure(t, f.Sync(), c.kind, "/model")
			w.proxy.Inject(nil)
			if f.Sync() == nil || f.Close() == nil {
				t.Error("a draft was committed after its failure")
			}
			w.leavesNoUpload(t)
			w.holds(t, "/model", old)
		})
	}
}

// A request is kept in the network while its sender repeats it and another version is
// written. When it reaches the server at last, it must change nothing.
func writeRequestsThatComeLate(t *testing.T, w *writing) {
	cl := w.on(t, 0)
	put := func(path string) error { return writeWhole(bounded(t), cl, path, []byte("second")) }
	for _, path := range []string{"/replace", "/remove", "/rename", "/source"} {
		w.bucket.Put(t, path[1:], []byte("first of "+path))
	}
	for path, change := range map[string]func(path string) error{
		"/create":  put,
		"/replace": put,
		"/remove":  func(path string) error { return cl.Remove(bounded(t), path, client.RemoveOptions{}) },
		"/rename": func(path string) error {
			_, err := cl.Rename(bounded(t), "/source", path, client.RenameOptions{})
			w.bucket.Put(t, "source", []byte("first of /source")) // so that only the target's condition protects
			return err
		},
	} {
		late, method := make(chan func() int, 1), ""
		kept := w.once(t, func(r *http.Request) bool {
			return strings.HasSuffix(r.URL.Path, path) && (isCommit(r) || r.Method == http.MethodDelete)
		}, func(r *http.Request) testenv.Fault {
			method = r.Method
			return testenv.Fault{Late: func(deliver func() int) { late <- deliver }}
		})
		must.OK(t, change(path))
		kept()
		must.OK(t, writeWhole(bounded(t), cl, path, []byte("third")))
		status := (<-late)()
		// The server confirms a completion that it has done before, and does nothing.
		repeated := method == http.MethodPost && status == http.StatusOK
		if status != http.StatusPreconditionFailed && !repeated {
			t.Errorf("the late request of %s was answered %d, want 412", path, status)
		}
		w.holds(t, path, []byte("third"))
	}
}

func TestWriteOverASlowLinkTakesBoundedMemory(t *testing.T) {
	t.Parallel()
	const size, most, bytesASecond = 256 << 20, 128 << 20, 64 << 20
	w := start(t, 1, 1, func(cfg *Config) { roomForDrafts(cfg); cfg.Env = []string{"GOGC=100"} }).bindBucket(t)
	mount := w.mount(t)
	var link sync.Mutex
	w.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		link.Lock()
		defer link.Unlock()
		time.Sleep(time.Duration(r.ContentLength) * time.Second / bytesASecond)
		return testenv.Fault{}
	})
	must.OK(t, rig.WriteFile(t.Context(), filepath.Join(mount.MountPoint, "model"), size))
	head, err := w.bucket.S3.Client().HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: &w.bucket.Name, Key: new("model")})
	must.OK(t, err)
	if *head.ContentLength != size {
		t.Errorf("the object has %d bytes, want %d", *head.ContentLength, size)
	}
	for _, p := range []*Process{mount, w.Workers()[0]} {
		peak, err := rig.PeakRSS(p.ServingPID())
		must.OK(t, err)
		if t.Logf("%s took %d MiB", p.Name, peak>>20); peak > most && !testmode.Race {
			t.Errorf("%s took more than %d MiB for a file of %d", p.Name, most>>20, size>>20)
		}
	}
}
