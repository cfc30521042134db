package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/client"
	"millrace/internal/must"
	"millrace/test/disk"
	"millrace/test/harness"
)

// replicated is a native cluster that remembers what its files must contain.
type replicated struct {
	*native

	files   map[string][]byte // by their paths in the namespace
	ids     map[*Process]string
	domains map[*Process]string // of the workers that name one
}

// noticesSilence gives the masters the usual 3 s for a silent worker. Their elections stay slow.
func noticesSilence(cfg *Config) { cfg.Env = append(cfg.Env, "MILLRACE_MASTER_SUSPECT_AFTER=") }

func (n *native) replicated() *replicated {
	return &replicated{native: n, files: map[string][]byte{}, ids: map[*Process]string{}, domains: map[*Process]string{}}
}

func startReplicated(t *testing.T, masters, workers int, change func(*Config), options ...string) *replicated {
	t.Helper()
	return prepareNative(t, masters, workers, change).begin(t, options...).replicated()
}

// id returns the ID of a worker. It is remembered, and asked for again after delete(r.ids, p).
func (r *replicated) id(t *testing.T, p *Process) string {
	t.Helper()
	if r.ids[p] == "" {
		w, err := r.Worker(bounded(t), p)
		must.OK(t, err)
		if r.ids[p] = w.ID; w.ID == "" {
			t.Fatalf("%s is not registered", p.Name)
		}
	}
	return r.ids[p]
}

// dirOf returns where a worker has its replicas.
func (r *replicated) dirOf(t *testing.T, p *Process) string {
	t.Helper()
	return filepath.Join(r.segments, r.id(t, p))
}

// ownDisk gives a worker that has no replica yet a file system for them.
func (r *replicated) ownDisk(t *testing.T, p *Process, size int64) *disk.Image {
	t.Helper()
	image, err := p.AddDisk(t.Context(), r.dirOf(t, p), size)
	must.OK(t, err)
	return image
}

func (r *replicated) running() []*Process {
	return slices.DeleteFunc(r.Workers(), func(p *Process) bool { return !p.Running() })
}

// replicasOn returns the files of the replicas of some workers.
func (r *replicated) replicasOn(t *testing.T, workers ...*Process) (all []string) {
	t.Helper()
	for _, p := range workers {
		files, err := filepath.Glob(r.dirOf(t, p) + "/*.seg")
		must.OK(t, err)
		all = append(all, files...)
	}
	return all
}

// stored returns the size of a worker's replicas.
func (r *replicated) stored(t *testing.T, p *Process) (bytes int64) {
	t.Helper()
	for _, file := range r.replicasOn(t, p) {
		if info, err := os.Stat(file); err == nil { // others are deleted meanwhile
			bytes += info.Size()
		}
	}
	return bytes
}

// segmentOf returns the header of a replica, which names its segment; see durable/segment/FORMAT.md.
func segmentOf(file string) (header [16]byte, _ error) {
	f, err := os.Open(file)
	if err != nil {
		return header, err
	}
	defer f.Close()
	_, err = io.ReadFull(f, header[:])
	return header, err
}

// disksHave checks that the running workers have so many replicas of each segment, in as many failure domains.
func (r *replicated) disksHave(t *testing.T, copies int) error {
	t.Helper()
	domains := map[[16]byte][]string{}
	for _, p := range r.running() {
		for _, file := range r.replicasOn(t, p) {
			id, err := segmentOf(file)
			if err != nil {
				return err
			}
			domains[id] = append(domains[id], cmp.Or(r.domains[p], p.Name))
		}
	}
	for id, in := range domains {
		if slices.Sort(in); len(in) != copies || len(slices.Compact(slices.Clone(in))) != copies {
			slices.Reverse(id[8:])
			return fmt.Errorf("segment %x is in %v, want %d copies", id[8:], in, copies)
		}
	}
	if len(domains) == 0 {
		return errors.New("there is no segment")
	}
	return nil
}

// metric returns the sum of one of the leader's metrics about native files. They come with its first survey.
func (r *replicated) metric(t *testing.T, name string) (n float64) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), func() (err error) {
		leader := r.Masters()[0]
		if len(r.Masters()) > 1 {
			leader = r.leader(t)
		}
		n, err = leader.Metric(bounded(t), "millrace_master_native_"+name)
		return err
	}))
	return n
}

// awaitDisks waits until disksHave.
func (r *replicated) awaitDisks(t *testing.T, copies int) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), func() error { return r.disksHave(t, copies) }))
}

// awaitCopies waits until the disks have so many copies, and a later survey of the leader misses none.
func (r *replicated) awaitCopies(t *testing.T, copies int) {
	t.Helper()
	var since time.Time
	must.OK(t, harness.Until(bounded(t), func() error {
		if err := r.disksHave(t, copies); err != nil {
			since = time.Time{}
			return err
		}
		if since.IsZero() {
			since = time.Now()
			r.admin(t, func(ctx context.Context, cl *client.Client) error { // an idle cluster is surveyed once a minute
				return second(cl.Mkdir(ctx, fmt.Sprint("/scratch/survey-", since.UnixNano()), client.MkdirOptions{}))
			})
		}
		if r.metric(t, "survey_timestamp_seconds") <= float64(since.UnixMilli())/1000 {
			return errors.New("the leader has made no survey")
		}
		if lacking := r.metric(t, "degraded_bytes") + r.metric(t, "unavailable_bytes"); lacking > 0 {
			return fmt.Errorf("the leader misses copies of %.0f bytes", lacking)
		}
		return nil
	}))
}

// put writes a file by the SDK.
func (r *replicated) put(t *testing.T, cl *client.Client, path string, size int64) {
	t.Helper()
	r.files[path] = content(fmt.Sprint(path, len(r.files)), size)
	must.OK(t, writeWhole(bounded(t), cl, path, r.files[path]))
}

// fill writes files of all kinds into a new directory, on the host of each running worker.
func (r *replicated) fill(t *testing.T, dir string) {
	t.Helper()
	for i, p := range r.Workers() {
		if !p.Running() {
			continue
		}
		cl := r.on(t, i)
		for _, size := range []int64{100, 40 << 10, onePut, ownSegment} {
			r.put(t, cl, fmt.Sprintf("/scratch/%s/%d-%d", dir, i, size), size)
		}
		must.OK(t, cl.Close())
	}
}

// adopt remembers what checkpointers that have stopped have written.
func (r *replicated) adopt(t *testing.T, c *checkpointers) {
	t.Helper()
	files := c.files(t)
	var err error
	files["log"], err = os.ReadFile(c.dir + "log")
	must.OK(t, err)
	for name, data := range files {
		r.files["/scratch/"+filepath.Base(c.dir)+"/"+name] = data
	}
}

// evict empties the caches of the running workers, so that reads go to segments.
func (r *replicated) evict(t *testing.T) {
	t.Helper()
	cl := r.on(t, 0)
	defer cl.Close()
	must.OK(t, harness.Until(bounded(t), func() error {
		_, err := cl.Free(t.Context(), "/scratch")
		if err != nil && strings.Contains(err.Error(), "ask worker") &&
			!slices.ContainsFunc(r.running(), func(p *Process) bool { return strings.Contains(err.Error(), p.Address("grpc")) }) {
			return nil
		}
		return err
	}))
}

// verify reads every byte from segments: by the SDK on one host, and through a new mount on another.
func (r *replicated) verify(t *testing.T) {
	t.Helper()
	running := r.running()
	r.evict(t)
	cl := r.on(t, slices.Index(r.Workers(), running[0]))
	wantFiles(t, r.files, func(path string, want []byte) error { return pathHas(t.Context(), cl, path, want) })
	must.OK(t, cl.Close())
	r.evict(t)
	mount := r.mountOn(t, slices.Index(r.Workers(), running[len(running)-1]))
	wantFiles(t, r.files, func(path string, want []byte) error { return fileHas(mount.MountPoint+path, want) })
	must.OK(t, mount.Terminate(waitTimeout))
}

// checkReplicas has fsck read all of them. None may be bad, or unknown to the masters.
func (r *replicated) checkReplicas(t *testing.T) {
	t.Helper()
	found := r.fsckNames(t, "")
	if wrong := slices.Concat(found[client.FsckBadReplica], found[client.FsckUnreferenced]); len(wrong) > 0 {
		t.Errorf("fsck finds %+v", wrong)
	}
}

// verifyWithout checks the replicas, and then verifies while some workers are stopped.
func (r *replicated) verifyWithout(t *testing.T, workers ...*Process) {
	t.Helper()
	r.checkReplicas(t)
	for _, p := range workers {
		must.OK(t, p.Terminate(waitTimeout))
	}
	r.verify(t)
	for _, p := range workers {
		launch(t, p)
	}
}

// forget has the masters forget a worker that has ended, as soon as they miss it.
func (r *replicated) forget(t *testing.T, p *Process) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), func() error { return second(r.Run(t.Context(), "workers", "forget", r.id(t, p))) }))
}
