package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// useOfWorkers makes the state of a master that was stopped one in which a feature
// was used that every worker must know.
func useOfWorkers(t *testing.T, master *harness.Process) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(master.DataDir(), "state.db"), 0o600, &bbolt.Options{Timeout: time.Second})
	must.OK(t, err)
	err = db.Update(func(tx *bbolt.Tx) error {
		bucket, key, meta := tx.Bucket([]byte("meta")), []byte("state"), map[string]any{}
		if err := json.Unmarshal(bucket.Get(key), &meta); err != nil {
			return err
		}
		meta["format"], meta["features"] = 2, []map[string]any{{"name": "ufs-set", "version": "v9", "workers": true}}
		delete(meta, "summaries") // as any writer must that does not keep the digests: else this is damage
		b, err := json.Marshal(meta)
		if err != nil {
			return err
		}
		return bucket.Put(key, b)
	})
	must.OK(t, errors.Join(err, db.Close()))
}

// TestReleasedWorkerIsRefused: a worker of the release that lacks what the cluster
// uses is not let in, says why, and goes on asking until it is upgraded.
func TestReleasedWorkerIsRefused(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Released)
	released, err := testenv.FirstRelease.Binary(t.Context())
	must.OK(t, err)
	c, err := harness.New(harness.Config{Binary: os.Getenv(binaryEnv), Dir: t.TempDir(), Masters: 1, Workers: 1, Cache: "64MiB"})
	must.OK(t, err)
	c.EndWith(t)
	master, worker := c.Masters()[0], c.Workers()[0]
	worker.Use(released)
	must.OK(t, c.Start(bounded(t)))

	// That release logs only the first of a series of errors, so it must not see the master down.
	worker.Kill()
	must.OK(t, master.Terminate(waitTimeout))
	useOfWorkers(t, master)
	must.OK(t, master.Launch(bounded(t)))
	must.OK(t, worker.Start())
	is := func(want string) {
		t.Helper()
		must.OK(t, worker.Until(bounded(t), func() error {
			w, err := c.Worker(t.Context(), worker)
			if err == nil && w.State != want {
				err = fmt.Errorf("it is %s, not %s", w.State, want)
			}
			return err
		}))
	}
	must.OK(t, worker.Until(bounded(t), func() error {
		if !strings.Contains(worker.LogTail(), "it runs an earlier version, which lacks the feature ufs-set that this cluster uses") {
			return errors.New("it does not say why it is refused")
		}
		return nil
	}))
	is("suspect")
	must.OK(t, worker.Terminate(waitTimeout))
	worker.Use(os.Getenv(binaryEnv))
	must.OK(t, worker.Start())
	must.OK(t, worker.Ready(bounded(t)))
	is("live")
}
