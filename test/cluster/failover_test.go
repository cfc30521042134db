package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// beyondJournal is more than a writer keeps, so some of it must come from a savepoint.
const beyondJournal = 67 << 20

// edited is an open file and what it must contain.
type edited struct {
	f    *client.Writer
	want []byte
}

func (e *edited) resize(size int) {
	e.want = append(e.want[:min(size, len(e.want))], make([]byte, max(size-len(e.want), 0))...)
}

// step writes, truncates or compares at random.
func (e *edited) step(rng *rand.Rand) error {
	off, length := rng.IntN(len(e.want)), 1+rng.IntN(1<<(12+rng.IntN(11)))
	switch rng.IntN(8) {
	case 0:
		e.resize(max(len(e.want)+length-rng.IntN(2*length), 1))
		return e.f.Truncate(int64(len(e.want)))
	case 1, 2:
		got := make([]byte, min(length, len(e.want)-off))
		if _, err := e.f.ReadAt(got, int64(off)); err != nil || !bytes.Equal(got, e.want[off:][:len(got)]) {
			return errors.Join(err, fmt.Errorf("%d bytes at %d differ", len(got), off))
		}
		return nil
	}
	data := content(fmt.Sprint(rng.Uint64()), int64(length))
	e.resize(max(len(e.want), off+length))
	copy(e.want[off:], data)
	return second(e.f.WriteAt(data, int64(off)))
}

// outlive has faults strike while a large draft is edited on the first host.
func (r *replicated) outlive(t *testing.T, faults ...func()) {
	t.Helper()
	large := content("large", beyondJournal)
	w := draft(t, r.on(t, 0), "/scratch/large", client.WriteOptions{}, large)
	e, rng := &edited{w, large}, rand.New(rand.NewPCG(1, 2))
	for _, fault := range faults {
		var editing errgroup.Group
		var over atomic.Bool
		editing.Go(func() (err error) {
			for i := 0; err == nil && (i < 30 || i < 300 && !over.Load()); i++ {
				err = e.step(rng)
			}
			return err
		})
		fault()
		over.Store(true)
		must.OK(t, editing.Wait())
	}
	wantError(t, second(r.on(t, 0).Open(t.Context(), "/scratch/large")), client.ErrNotFound)
	must.OK(t, w.Close())
	r.files["/scratch/large"] = e.want
}

// outliveInMount adds an idle rewrite and checkpointers. They must not need a worker that a fault starts: a new
// process inherits their files, and waits at its exec for their commits.
func (r *replicated) outliveInMount(t *testing.T, faults ...func()) {
	t.Helper()
	dir := r.mountOn(t, 0).MountPoint + "/scratch/"
	putFile(t, dir+"idle", []byte("old"))
	r.files["/scratch/idle"] = content("idle", ownSegment)
	idle, c := rewrite(t, dir+"idle", r.files["/scratch/idle"]), startCheckpointers(t, dir+"d")
	var paced []func()
	for _, fault := range faults {
		paced = append(paced, func() { c.advance(t); fault(); c.advance(t) })
	}
	r.outlive(t, paced...)
	must.OK(t, errors.Join(idle.Close(), c.stop()))
	r.adopt(t, c)
}

func TestOpenFilesOutliveTheirOnlyWorker(t *testing.T) {
	t.Parallel()
	r := startReplicated(t, 1, 1, nil)
	p := r.Workers()[0]
	r.outlive(t, slices.Repeat([]func(){func() { p.Kill(); launch(t, p) }}, testmode.Size(1, 10))...)
	wantPath(t, r.on(t, 0), "/scratch/large", r.files["/scratch/large"])
}

func TestOpenFilesOutliveRestarts(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for copies := 1; copies <= 3; copies++ {
		t.Run(fmt.Sprint(copies), func(t *testing.T) {
			t.Parallel()
			r := startReplicated(t, 1, 3, noticesSilence, fmt.Sprint("copies=", copies))
			var faults []func()
			for _, p := range r.Workers() {
				faults = append(faults, func() { p.Kill(); launch(t, p) }, func() { must.OK(t, p.Terminate(waitTimeout)); launch(t, p) })
			}
			if faults = append(faults, func() { r.fsckNames(t, "") }); copies == 1 {
				r.outlive(t, faults...)
			} else {
				r.outliveInMount(t, faults...)
			}
			r.verify(t)
		})
	}
}

func TestOpenFilesLeaveTheirWorker(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	drain := func(t *testing.T, r *replicated, p *Process) {
		t.Helper()
		r.run(t, "workers", "drain", "--wait", waitTimeout.String(), r.id(t, p))
		p.Kill()
		r.forget(t, p)
	}
	for name, c := range map[string]struct {
		copies, worker int
		drains         bool
	}{
		"dead": {2, 0, false}, "drained": {1, 0, true}, "drained secondary": {3, 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startReplicated(t, 1, c.copies+1, noticesSilence, fmt.Sprint("copies=", c.copies))
			p := r.Workers()[c.worker]
			if c.drains {
				r.outliveInMount(t, func() { drain(t, r, p) })
			} else {
				r.outliveInMount(t, p.Kill)
			}
			r.verify(t)
		})
	}
}

func TestOpenFilesOutliveTheSessionOfTheirWorker(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 1, nil)
	r.outlive(t, func() {
		must.OK(t, r.Workers()[0].Pause())
		r.awaitExpiry(t)
		must.OK(t, r.Workers()[0].Resume())
	})
	r.verify(t)
}

// TestAppendsLandOnce kills workers while writers do nothing but commit to one file.
func TestAppendsLandOnce(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 3, noticesSilence)
	dir := r.mountOn(t, 0).MountPoint + "/scratch/"
	putFile(t, dir+"log", nil)
	var all errgroup.Group
	var over atomic.Bool
	var lines [6]atomic.Int64
	for i := range lines {
		w, err := r.on(t, i%3).OpenWriter(t.Context(), "/scratch/log", client.WriteOptions{Keep: true})
		must.OK(t, err)
		all.Go(func() (err error) {
			defer over.Store(true)
			for ; err == nil && !over.Load(); lines[i].Add(1) {
				err = errors.Join(second(w.Append([]byte(logLine(i, int(lines[i].Load()))))), w.Sync())
			}
			return err
		})
	}
	for i := range 30 {
		goal := lines[i%3].Load() + 20
		must.Eventually(t, "the writer goes on", func() bool { return over.Load() || lines[i%3].Load() > goal })
		r.Workers()[i%3].Kill()
		launch(t, r.Workers()[i%3])
	}
	over.Store(true)
	must.OK(t, all.Wait())
	got := linesOf(t, dir+"log")
	for i := range lines {
		if int64(got[i]) != lines[i].Load() {
			t.Errorf("writer %d has %d lines, want %d", i, got[i], lines[i].Load())
		}
	}
}

func TestSavedBytesAreArrangedOrFreed(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 1, nil)
	cl, p, data := r.on(t, 0), r.Workers()[0], content("saved", beyondJournal)
	draft(t, cl, "/scratch/aborted", client.WriteOptions{}, data).Abort()
	awaitDeleted(t, r.replicasOn(t, p))
	w := draft(t, cl, "/scratch/parts", client.WriteOptions{Pieces: true}, data)
	p.Kill()
	launch(t, p)
	must.OK(t, w.CloseAs([]block.Extent{{Offset: 999, Length: beyondJournal - 999}, {Offset: 7, Length: 2000}}, client.WriteOptions{}))
	wantPath(t, cl, "/scratch/parts", slices.Concat(data[999:], data[7:2007]))
}

func TestCloseFailsWithoutTheSavedBytes(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 2, impatient, "copies=1")
	cl := r.on(t, 0)
	r.put(t, r.on(t, 1), "/scratch/f", onePut)
	w := draft(t, cl, "/scratch/f", client.WriteOptions{}, content("lost", beyondJournal))
	dir := r.dirOf(t, r.Workers()[0])
	r.Workers()[0].Kill()
	must.OK(t, os.RemoveAll(dir))
	wantFailure(t, w.Close(), client.ErrUnavailable, "/scratch/f")
	r.verify(t)
}

func TestDrainWaitsForWriteThrough(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c := startWriting(t, 2)
	worker, err := c.Worker(t.Context(), c.Workers()[0])
	must.OK(t, err)
	w := draft(t, c.on(t, 0), "/data/f", client.WriteOptions{}, content("f", ownSegment))
	if _, err := c.Run(t.Context(), "workers", "drain", "--wait", "5s", worker.ID); err == nil {
		t.Error("the drain has not waited")
	}
	must.OK(t, w.Close())
	c.run(t, "workers", "drain", "--wait", waitTimeout.String(), worker.ID)
}

func TestADrainMovesNoFileToAFullDisk(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 2, nil, "copies=1")
	r.ownDisk(t, r.Workers()[1], 32<<20)
	r.outlive(t, func() { r.refuses(t, "1 file open", "workers", "drain", "--wait", "5s", r.id(t, r.Workers()[0])) }, func() {})
	r.verify(t)
}
