package mounter

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/client"
	"millrace/internal/child"
	"millrace/internal/errs"
)

// Starter starts the process that mounts a volume at a mount point, and returns when
// the mount answers. The process outlives ctx.
type Starter func(ctx context.Context, v Volume, point, dataDir string) (*child.Process, error)

// Mounter keeps the volumes of a node mounted.
type Mounter struct {
	// TakeOver starts the successor of the process that serves a volume for another mounter. It returns
	// ErrNoPredecessor if there is none. If it is set, the caller of Serve has to Stop the processes.
	TakeOver Starter

	dir      string // has a directory for each volume
	start    Starter
	names    *client.Client
	log      *slog.Logger
	volumes  prometheus.Gauge
	restarts prometheus.Counter

	busy sync.Map // the targets that a call is working on
	kept sync.Map // *mount by target

	restored, wasReady atomic.Bool
	takingOver         chan struct{} // has an element for each call of TakeOver
	left               []*mount      // to a successor
}

// New returns a mounter that keeps its records in dataDir.
func New(dataDir string, start Starter, names *client.Client, log *slog.Logger, reg prometheus.Registerer) (*Mounter, error) {
	dir, err := resolve(filepath.Join(dataDir, "volumes"))
	if err != nil {
		return nil, err
	}
	m := &Mounter{
		dir: dir, start: start, names: names, log: log, takingOver: make(chan struct{}, takeOversAtOnce),
		volumes: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "millrace_csi_volumes", Help: "Volumes that are mounted for the pods of this node.",
		}),
		restarts: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "millrace_csi_mount_restarts_total", Help: "Mounts that were brought back after their process had ended.",
		}),
	}
	return m, errors.Join(reg.Register(m.volumes), reg.Register(m.restarts))
}

// Serve brings back the volumes of an earlier run, and answers the plugin on l until ctx
// ends. Then it ends the processes of all mounts, and leaves the targets to the next run.
func (m *Mounter) Serve(ctx context.Context, l net.Listener) error {
	if err := m.restore(ctx); err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.Handle("POST "+publishRoute, handle(m.exclusively(m.publish)))
	mux.Handle("POST "+unpublishRoute, handle(m.exclusively(m.unpublish)))
	m.restored.Store(true)
	serving, retire := context.WithCancel(ctx)
	defer retire()
	mux.Handle("POST "+retireRoute, handle(func(context.Context, Volume) error {
		retire()
		return nil
	}))
	s := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute, BaseContext: func(net.Listener) context.Context { return ctx }}
	defer context.AfterFunc(serving, func() { _ = l.Close() })()
	err := s.Serve(l)
	if ctx.Err() != nil {
		err = nil
	}
	_ = s.Shutdown(context.WithoutCancel(ctx)) // waits for the calls; the listener is closed already
	if m.leave(); ctx.Err() == nil && serving.Err() != nil {
		return ErrRetired
	}
	if m.TakeOver == nil {
		m.Stop()
	}
	return err
}

func (m *Mounter) restore(ctx context.Context) error {
	entries, err := os.ReadDir(m.dir)
	if err != nil {
		return unlessGone(err)
	}
	for _, e := range entries {
		v := &mount{owner: m, dir: filepath.Join(m.dir, e.Name())}
		record, err := os.ReadFile(v.recordFile())
		if err == nil && json.Unmarshal(record, &v.Volume) == nil && isMounted(v.Target) {
			v.inheriting.Store(m.TakeOver != nil && !m.reclaim(ctx, v))
			m.keep(ctx, v)
		} else if err := v.removeFiles(); err != nil { // as after a reboot, when the kubelet asks anew
			m.log.WarnContext(ctx, "the directory of an earlier volume stays", "dir", v.dir, "err", err)
		}
	}
	return nil
}

func (m *Mounter) keep(ctx context.Context, v *mount) {
	v.startWatching(ctx)
	m.kept.Store(v.Target, v)
	m.volumes.Inc()
}

// exclusively runs work for one call per target at a time. work gets a mount that has not been
// started.
func (m *Mounter) exclusively(work func(context.Context, *mount) error) func(context.Context, Volume) error {
	return func(ctx context.Context, v Volume) (err error) {
		if v.Target, err = resolve(v.Target); err != nil {
			return err
		}
		if _, taken := m.busy.LoadOrStore(v.Target, nil); taken {
			return errs.E(errs.Busy, "use", v.Target, errors.New("another call is working on it"))
		}
		defer m.busy.Delete(v.Target)
		sum := sha256.Sum256([]byte(v.Target))
		return work(ctx, &mount{Volume: v, owner: m, dir: filepath.Join(m.dir, hex.EncodeToString(sum[:12]))})
	}
}

func (m *Mounter) publish(ctx context.Context, v *mount) error {
	if kept, ok := m.kept.Load(v.Target); ok {
		if have := kept.(*mount).Volume; have != v.Volume {
			return errs.E(errs.Exists, "publish at", v.Target,
				fmt.Errorf("%q is there, with the options %q and read-only %t", have.Path, have.Options, have.ReadOnly))
		}
		if isMounted(v.Target) {
			return nil
		}
		if err := m.unpublish(ctx, v); err != nil {
			return err
		}
	}
	err := v.makeFiles()
	if err == nil {
		err = v.serve(ctx)
	}
	if err != nil {
		return errors.Join(err, v.remove())
	}
	m.keep(ctx, v)
	m.log.InfoContext(ctx, "published", "path", v.Path, "target", v.Target, "read_only", v.ReadOnly)
	return nil
}

func (m *Mounter) unpublish(ctx context.Context, v *mount) error {
	if kept, ok := m.kept.LoadAndDelete(v.Target); ok {
		v = kept.(*mount)
		v.stopWatching()
		m.volumes.Dec()
		m.log.InfoContext(ctx, "unpublishing", "path", v.Path, "target", v.Target)
	}
	return v.remove()
}
