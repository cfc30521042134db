package scenario

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/daemon"
	"millrace/internal/security"
	"millrace/test/harness"
)

const changedKey, changedSize = "d/object", 100 << 10

// Coherence measures how long it takes until 8 mounts, which have an object in the kernel's caches,
// all read the one that replaced it: after an event, after `millrace sync`, and by the ttl.
func Coherence(replacements int) work.Row {
	secret := rand.Text()
	layout := system.Layout{Options: []string{"freshness=never"}, Configure: func(cfg *harness.Config) error {
		file := filepath.Join(cfg.Dir, "secret")
		cfg.Env = append(cfg.Env, "MILLRACE_MASTER_EVENTS_SECRET_FILE="+file)
		return os.WriteFile(file, []byte(secret), 0o600)
	}}
	return work.Row{
		Name: "coherence", Fixed: true, Readers: 8, Systems: only("one-host", layout),
		Work: func(ctx context.Context, t *work.Turn) error {
			return (&trial{Turn: t, secret: secret}).run(ctx, replacements)
		},
	}
}

// trial is a turn of that row.
type trial struct {
	*work.Turn

	secret  string // of events
	current []byte // the object
}

func (t *trial) run(ctx context.Context, n int) error {
	if err := errors.Join(t.replace(ctx), t.Run(ctx, "sync", "/")); err != nil {
		return err
	}
	if err := t.measure(ctx, "event", n, func() error { return t.event(ctx) }); err != nil {
		return err
	}
	if err := t.measure(ctx, "sync", n, func() error { return t.Run(ctx, "sync", "/d") }); err != nil {
		return err
	}
	if err := errors.Join(t.Run(ctx, "ufs", "set", "/", "freshness=ttl", "ttl=1s"), t.Run(ctx, "sync", "/")); err != nil {
		return err
	}
	return t.measure(ctx, "ttl=1s", n, func() error { return nil })
}

// measure notes the time from the end of the PUT, at which tell is called, until the
// last mount has read the new object.
func (t *trial) measure(ctx context.Context, way string, n int, tell func() error) error {
	if err := t.awaitCurrent(ctx, nil); err != nil {
		return err
	}
	for range n {
		old := t.current
		if err := t.replace(ctx); err != nil {
			return err
		}
		began := time.Now()
		if err := tell(); err != nil {
			return err
		}
		if err := t.awaitCurrent(ctx, old); err != nil {
			return err
		}
		t.Note(way, time.Since(began).Seconds()*1000, "ms")
	}
	return nil
}

func (t *trial) replace(ctx context.Context) error {
	t.current = make([]byte, changedSize)
	rand.Read(t.current)
	return t.Site.Bucket.Bare.Put(ctx, changedKey, bytes.NewReader(t.current))
}

// awaitCurrent reads through each mount until it has the current bytes. Anything but
// those or the old ones is an error.
func (t *trial) awaitCurrent(ctx context.Context, old []byte) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for roots := t.Roots; len(roots) > 0; {
		switch b, err := os.ReadFile(filepath.Join(roots[0], changedKey)); {
		case bytes.Equal(b, t.current):
			roots = roots[1:]
			continue
		case err != nil && !errors.Is(err, syscall.ESTALE):
			return err
		case err == nil && !bytes.Equal(b, old):
			return fmt.Errorf("the object in %s is neither the old version nor the new one", roots[0])
		}
		select {
		case <-time.After(time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("the object in %s stays old: %w", roots[0], ctx.Err())
		}
	}
	return nil
}

func (t *trial) event(ctx context.Context) error {
	const body = `{"Records":[{"eventName":"ObjectCreated:Put","s3":{"bucket":{"name":"` + system.BucketName + `"},"object":{"key":"` + changedKey + `"}}}]}`
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+t.Cluster.Masters()[0].Address("http")+"/events", strings.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", "Bearer "+t.secret)
	answer, err := daemon.OpsClient(security.Transport{}).Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("the event was answered with %s", answer.Status)
	}
	return nil
}
