package s3

import (
	"io"
	"net/http"
	"sync"
	"testing"
	"time"

	"millrace/client"
	"millrace/gateway/judge/judgetest"
	"millrace/internal/fairshare"
)

func TestOneKeyCannotTakeAllRequests(t *testing.T) {
	c := newFakeCluster(t)
	c.put("/m/slow", []byte("x"))
	c.put("/m/o", []byte("x"))
	entered, hold := make(chan struct{}), make(chan struct{})
	c.onOpen = func(p string) {
		if p == "/m/slow" {
			close(entered)
			<-hold
		}
	}
	profile := func(key string) string {
		return "[" + key + "]\naws_access_key_id=" + key + "\naws_secret_access_key=" + judgetest.Secret + "\n"
	}
	base := serve(t, c, func(cfg *Config) {
		cfg.MaxRequests, cfg.CredentialsFile = 1, writeKeys(t, profile("A")+profile("B"), 0o600)
	})
	g := &secured{address: base[len("http://"):]}
	var slow sync.WaitGroup
	defer slow.Wait()
	defer close(hold)
	greedy := g.as(t, program{key: "A", plain: true})
	slow.Go(func() { greedy("GET /b/slow") })
	<-entered
	if got := g.as(t, program{key: "B", plain: true})("GET /b/o"); got.status != http.StatusOK {
		t.Errorf("the other key gets %d %s", got.status, got.body)
	}
}

func TestOneKeyCannotTakeAllUploads(t *testing.T) {
	table := newUploads(1, time.Hour)
	check(t, table.add(&upload{id: "1", user: "a"}))
	if table.add(&upload{id: "2", user: "a"}) == nil {
		t.Error("a user has more than the limit")
	}
	check(t, table.add(&upload{id: "3", user: "b"}))
}

func TestOneKeyCannotTakeAllParts(t *testing.T) {
	table := newUploads(2, time.Hour)
	table.parts = fairshare.New(2)
	a, b := &upload{id: "1", user: "a", w: new(client.Writer)}, &upload{id: "2", user: "b", w: new(client.Writer)}
	put := func(u *upload, number int, failure error) error {
		if _, _, err := table.reserve(u, 1); err != nil {
			return err
		}
		_ = table.arrived(u, number, storedPart{}, failure) // it returns failure
		return nil
	}
	check(t, table.add(a))
	check(t, table.add(b))
	check(t, put(a, 1, nil))
	check(t, put(a, 1, nil))
	check(t, put(a, 2, io.ErrUnexpectedEOF))
	check(t, put(a, 2, nil))
	if put(a, 3, nil) == nil {
		t.Error("a user has more than the limit")
	}
	check(t, put(b, 1, nil))
	if table.seal(a); table.parts.Held("a") != 0 {
		t.Errorf("an upload that has ended holds %d parts", table.parts.Held("a"))
	}
}
