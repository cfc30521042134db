package e2e_test

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/internal/daemon"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// backlogged is an `up` with write=back, and the bucket behind it.
type backlogged struct {
	*up

	bucket *store
}

func newBacklogged(t *testing.T, mounted bool, args ...string) backlogged {
	t.Helper()
	s := newStore(t)
	env := append(s.env(), "MILLRACE_FUSE_UNMOUNT_TIMEOUT=100ms") // for files that stay open
	return backlogged{newUpOf(t, s.URI(""), env, mounted, append(args, "--ufs-opt=write=back")...), s}
}

func startBacklogged(t *testing.T, mounted bool, args ...string) backlogged {
	t.Helper()
	b := newBacklogged(t, mounted, args...)
	b.start()
	return b
}

func (b backlogged) put(path, text string) {
	b.t.Helper()
	file := filepath.Join(b.t.TempDir(), "f")
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		b.t.Fatal(err)
	}
	b.run("put", file, path)
}

// fail answers the PUTs of the keys that end so with a fault; the zero Fault ends that.
func (b backlogged) fail(suffix string, f testenv.Fault) {
	b.bucket.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, suffix) {
			return f
		}
		return testenv.Fault{}
	})
}

func (b backlogged) refuse(suffix string) {
	b.fail(suffix, testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"})
}

// has requires an object's content, as a plain client reads it; "" is no object.
func (b backlogged) has(key, want string) {
	b.t.Helper()
	var got []byte
	object, err := b.bucket.S3.Client().GetObject(b.t.Context(), &awss3.GetObjectInput{Bucket: &b.bucket.Name, Key: &key})
	if err == nil {
		got, err = io.ReadAll(object.Body)
		object.Body.Close()
	}
	if string(got) != want || err != nil && !strings.Contains(err.Error(), "NoSuchKey") {
		b.t.Fatalf("the object %s is %q (%v), want %q", key, got, err, want)
	}
}

// says requires that a command fails or not, and prints all of some texts.
func (b backlogged) says(command string, fails bool, texts ...string) {
	b.t.Helper()
	out, err := b.try(strings.Fields(command)...)
	if (err != nil) != fails {
		b.t.Fatalf("millrace %s: %v\n%s", command, err, out)
	} else if fails {
		out += err.Error()
	}
	b.contains(out, texts...)
}

func (b backlogged) contains(out string, texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			b.t.Fatalf("want %q in:\n%s", text, out)
		}
	}
}

func (b backlogged) isMarked() bool {
	_, err := os.Stat(filepath.Join(b.Data, "unflushed"))
	return err == nil
}

func TestUpUploadsAnOpenLogBeforeItStops(t *testing.T) {
	t.Parallel()
	b := startBacklogged(t, true)
	b.put("/closed", "a")
	log, err := os.Create(filepath.Join(b.MountPoint, "job.log"))
	if err == nil {
		defer log.Close()
		_, err = log.WriteString("step 1\n")
	}
	if err != nil || !b.isMarked() {
		t.Fatal(err, b.isMarked())
	}
	b.stop()
	b.has("closed", "a")
	b.has("job.log", "step 1\n")
	if b.contains(b.Log(), "copies=1", "nothing is pending"); b.isMarked() {
		t.Error("the data directory is still marked")
	}
}

func TestRefusedChangesAreNamedRetriedAndDiscarded(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	b := startBacklogged(t, false)
	b.refuse(".bad")
	b.put("/d/1.bad", "one")
	b.put("/d/2.bad", "two")
	b.put("/d/_SUCCESS", "done")
	b.put("/e/good", "good")
	b.says("flush /e", false)
	b.has("e/good", "good")
	b.says("flush", true, "refused 3 B", "/d/1.bad: ", "AccessDenied", "held 4 B", "3 changes have not been stored", "pending --discard")
	b.says("pending /d -o json", false, `"path":"/d/2.bad","state":"refused"`)
	must.Eventually(t, "the leader's first count", func() bool { return !strings.Contains(b.run("status"), "has not counted") })
	b.says("status", false, "WRITE-BACK", "has refused 2 changes")
	b.says("top -n 1 --interval 100ms", false, "WRITE-BACK", "has refused 2 changes")
	b.says("ufs rm /", true, "is unchanged", "pending --discard --all /")
	b.says("ufs set / write=through", true, "is unchanged")
	b.has("d/_SUCCESS", "")

	b.says("ufs apply / "+b.URI+" write=back", false)
	b.says("pending --discard /d/1.bad", false, "/d/1.bad")
	b.says("cat /d/1.bad", true, "not found")
	b.fail("", testenv.Fault{})
	b.says("ufs apply / "+b.URI+" write=through", false)
	b.has("d/1.bad", "")
	b.has("d/2.bad", "two")
	b.has("d/_SUCCESS", "done")
	b.stop()
}

func TestOutageAndConflictAreExplained(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	b := startBacklogged(t, false)
	b.fail("", testenv.Fault{Disconnect: true})
	b.put("/model", "ours")
	eventually(t, "a flush says why it waits", func() error {
		if out, err := b.try("flush", "--timeout=1500ms", "-o=json"); err == nil || !strings.Contains(out, `"cause"`) {
			return errors.Join(errors.New(out), err)
		}
		return nil
	})
	b.says("status", false, "1 change (4 B) pending", "uploads fail: ")
	b.bucket.Put(t, "model", []byte("theirs"))
	b.fail("", testenv.Fault{})
	b.says("flush", true, "conflict", "/model: ours is at /.millrace-conflicts/")
	var conflicts []struct {
		SavedAs string `json:"saved_as"`
	}
	if b.query(&conflicts, "pending", "/model"); len(conflicts) != 1 {
		t.Fatalf("pending lists %v", conflicts)
	}
	b.run("mv", conflicts[0].SavedAs, "/model.ours")
	b.says("ufs rm /", false)
	b.has("model", "theirs")
	b.has("model.ours", "ours")
	b.stop()
}

func TestUpStartsWithPendingChangesWhileTheBucketIsAway(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	b := startBacklogged(t, true)
	b.refuse("/f")
	b.put("/f", "kept")
	if err := b.Terminate(waitTimeout); err == nil {
		t.Fatal("up exited 0 with a refused file")
	}
	b.bucket.proxy.Inject(func(*http.Request, string) testenv.Fault { return testenv.Fault{Disconnect: true} })
	b.start()
	if got, err := os.ReadFile(filepath.Join(b.MountPoint, "f")); string(got) != "kept" {
		t.Errorf("the pending file is %q: %v", got, err)
	}
	b.fail("", testenv.Fault{})
	b.run("flush")
	b.has("f", "kept")
}

func TestWhatUpCannotUploadWaitsForItsNextStart(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	b := startBacklogged(t, false, "--num-workers=2")
	b.refuse("/f")
	b.put("/f", "kept")
	if err := b.Terminate(waitTimeout); err == nil || !b.isMarked() {
		t.Fatalf("up ended with %v; marked: %v", err, b.isMarked())
	}
	b.contains(b.Log(), "/f is refused", "stays in "+b.Data)

	b.fail("/f", testenv.Fault{Hold: t.Context().Done()})
	b.Args = []string{"--ufs-opt=write=back", "--ufs-opt=ttl=5s"}
	b.start()
	b.says("ufs ls", false, "copies=2,ttl=5s,write=back")
	for _, next := range []string{"waiting for uploads", "stopped before the uploads have ended"} {
		if err := syscall.Kill(b.PID(), syscall.SIGINT); err != nil {
			t.Fatal(err)
		}
		eventually(t, next, func() error {
			if !strings.Contains(b.Log(), next) {
				return errors.New("it has not said so")
			}
			return nil
		})
	}
	if b.Wait() == nil {
		t.Error("up exited 0 after a second signal")
	}
	b.contains(b.Log(), "1 change (4 B) pending", "stays in "+b.Data)
	eventually(t, "the instances have ended", func() error {
		for _, dir := range []string{"master-0", "worker-0", "worker-1"} {
			lock, err := daemon.LockDir(filepath.Join(b.Data, dir), "")
			if err != nil {
				return err
			}
			lock.Close()
		}
		return nil
	})

	b.fail("", testenv.Fault{})
	b.Args = []string{"--ufs-opt=write=through"}
	b.start()
	b.has("f", "kept")
	if b.stop(); b.isMarked() {
		t.Error("the data directory is still marked")
	}
}
