package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"millrace/client"
	"millrace/gateway/local/localtest"
	"millrace/internal/daemon"
	"millrace/internal/security"
)

const eventsWord = "only-the-bucket-knows-this"

// coherent is a cluster with eight mounts and a gateway, and the versions that one
// object goes through.
type coherent struct {
	*up

	bucket   string
	points   []string
	versions [][]byte
}

// TestEightMountsSeeAReplacedObject replaces an object that eight mounts have in the
// kernel's caches and believe in for an hour, while it is read through all of them.
func TestEightMountsSeeAReplacedObject(t *testing.T) {
	t.Parallel()
	s, secret := newStore(t), filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(eventsWord+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := &coherent{up: newUp(t, s, true, "--ufs-opt", "freshness=never"), bucket: s.Name}
	c.env = append(c.env, "MILLRACE_MASTER_EVENTS_SECRET_FILE="+secret, "MILLRACE_MASTER_SYNC_PATIENCE=1m")
	for i, size := range []int64{600_000, 600_000, 300_000, 700_000} {
		c.versions = append(c.versions, content(fmt.Sprint("version ", i), size))
	}
	s.Put(t, "d/f", c.versions[0])
	s.Put(t, "d/old/x", []byte("x"))
	c.start()
	t.Cleanup(c.stop)
	c.mountMore(7)
	c.run("load", "/")
	eventually(t, "all follow the notices", func() error {
		var synced client.Synced
		if c.query(&synced, "sync", "/"); synced.Heard != 9 {
			return fmt.Errorf("%+v", synced)
		}
		return nil
	})
	if err := errors.Join(c.allRead(0), c.allHave("d/old", "d/new")); err != nil {
		t.Fatal(err)
	}
	defer c.readOn()()

	s.Put(t, "d/f", c.versions[1])
	s.Put(t, "d/new/x", []byte("x"))
	s.Delete(t, "d/old/x")
	const want = "added    /d/new/x\nchanged  /d/f\nremoved  /d/old/x\n" +
		"synced /d: 2 files, 1 added, 1 changed, 1 removed; confirmed by 9 of 9 mounts and gateways\n"
	if out := c.run("sync", "/d"); out != want {
		t.Errorf("sync printed\n%s", out)
	}
	if err := errors.Join(c.allRead(1), c.allHave("d/new", "d/old")); err != nil {
		t.Fatal("right after the sync: ", err)
	}

	s.Put(t, "d/f", c.versions[2])
	s.Put(t, "d/old/x", []byte("x"))
	s.Delete(t, "d/new/x")
	c.event("ObjectCreated:Put", "d%2Ff")
	eventually(t, "the event is heard", func() error { return c.allRead(2) })
	c.event("ObjectCreated:Put", "d/f")    // twice
	c.event("ObjectRemoved:Delete", "d/f") // late
	c.event("ObjectCreated:Put", "d/old/x")
	c.event("ObjectRemoved:Delete", "d/new/x")
	eventually(t, "directories come and go by events", func() error { return c.allHave("d/old", "d/new") })
	if err := c.allRead(2); err != nil {
		t.Fatal("after events out of order: ", err)
	}

	c.run("ufs", "set", "/", "freshness=ttl", "ttl=1s")
	c.run("sync", "/")
	if err := c.allRead(2); err != nil {
		t.Fatal(err)
	}
	s.Put(t, "d/f", c.versions[3])
	eventually(t, "the ttl ends", func() error { return c.allRead(3) })
	if strings.Contains(c.Log(), eventsWord) {
		t.Error("the secret is in the log")
	}
}

// mountMore adds mounts of all three modes, each a process, to that of up.
func (c *coherent) mountMore(n int) {
	c.points = []string{c.MountPoint}
	for i := range n {
		c.points = append(c.points, c.addMount(c.t, "-o", []string{"passthrough=off", "no_open", "passthrough=auto"}[i%3]))
	}
}

func (c *coherent) versionOf(b []byte) int {
	return slices.IndexFunc(c.versions, func(v []byte) bool { return bytes.Equal(v, b) })
}

// readOn reads the object through each mount until stop. A read yields one whole
// version, or ESTALE.
func (c *coherent) readOn() (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var readers sync.WaitGroup
	for _, point := range c.points {
		readers.Go(func() {
			pace := time.NewTicker(10 * time.Millisecond)
			defer pace.Stop()
			for ; ctx.Err() == nil; <-pace.C {
				if b, err := os.ReadFile(point + "/d/f"); !errors.Is(err, syscall.ESTALE) && c.versionOf(b) < 0 {
					c.t.Errorf("%s: %d bytes that are no version, %v", point, len(b), err)
					return
				}
			}
		})
	}
	return func() {
		cancel()
		readers.Wait()
	}
}

// allRead returns nil if all mounts and both gateways yield that version.
func (c *coherent) allRead(version int) (failed error) {
	ways := map[string]func() ([]byte, error){
		"the local gateway": c.readLocal,
		"the S3 gateway": func() ([]byte, error) {
			return c.request(http.MethodGet, c.address("gateway", "s3")+"/"+c.bucket+"/d/f", "")
		},
	}
	for _, point := range c.points {
		ways[point] = func() ([]byte, error) { return os.ReadFile(point + "/d/f") }
	}
	for way, read := range ways {
		if b, err := read(); err != nil || c.versionOf(b) != version {
			failed = errors.Join(failed, fmt.Errorf("%s has version %d, want %d", way, c.versionOf(b), version), err)
		}
	}
	return failed
}

// allHave returns nil if all mounts have one name and lack another.
func (c *coherent) allHave(there, missing string) error {
	for _, point := range c.points {
		if _, err := os.Stat(filepath.Join(point, there)); err != nil {
			return err
		}
		if _, err := os.Stat(filepath.Join(point, missing)); !errors.Is(err, fs.ErrNotExist) {
			return errors.Join(fmt.Errorf("%s is not missing in %s", missing, point), err)
		}
	}
	return nil
}

func (c *coherent) readLocal() ([]byte, error) {
	conn, err := localtest.Dial(c.t.Context(), c.address("gateway", "unix"))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	answer, err := conn.Call(map[string]any{"op": "read", "descriptors": false, "items": []map[string]string{{"path": "/d/f"}}}, new(any))
	if err != nil {
		return nil, err
	}
	return answer.Body, nil
}

func (c *coherent) event(name, key string) {
	c.t.Helper()
	body := fmt.Sprintf(`{"Records":[{"eventName":%q,"s3":{"bucket":{"name":%q},"object":{"key":%q}}}]}`, name, c.bucket, key)
	b, err := c.request(http.MethodPost, "s3:"+eventsWord+"@"+c.address("master", "http")+"/events", body)
	if string(b) != `{"events":1,"matched":1}`+"\n" {
		c.t.Fatalf("the event was answered with %s, %v", b, err)
	}
}

func (c *coherent) request(method, where, body string) ([]byte, error) {
	r, err := http.NewRequestWithContext(c.t.Context(), method, "http://"+where, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	answer, err := daemon.OpsClient(security.Transport{}).Do(r)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	return io.ReadAll(answer.Body)
}
