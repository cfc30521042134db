package wal

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"millrace/cachemaster/internal/damage"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/internal/vfs"
)

const path = "/raft.wal"

var errCut = errors.New("the power is cut")

// entries is a log by index.
type entries map[uint64]raft.Log

func (e entries) bounds() (first, last uint64) {
	if len(e) == 0 {
		return 0, 0
	}
	indexes := slices.Collect(maps.Keys(e))
	return slices.Min(indexes), slices.Max(indexes)
}

func (e entries) store(batch []*raft.Log) {
	for _, entry := range batch {
		e[entry.Index] = *entry
	}
}

func (e entries) remove(first, last uint64) {
	maps.DeleteFunc(e, func(i uint64, _ raft.Log) bool { return first <= i && i <= last })
}

func (e entries) equal(other entries) bool {
	return maps.EqualFunc(e, other, func(a, b raft.Log) bool {
		return a.Index == b.Index && a.Term == b.Term && a.Type == b.Type && a.AppendedAt.Equal(b.AppendedAt) &&
			bytes.Equal(a.Data, b.Data) && bytes.Equal(a.Extensions, b.Extensions)
	})
}

// machine is a disk with a store whose changes are atomic and durable.
type machine struct {
	raft.LogStore // of which the log needs no more than is here

	t      *testing.T
	disk   *vfs.MemFS
	faulty *vfs.FaultyFS
	log    *Log

	mu         sync.Mutex
	stored     entries
	generation uint64
	changes    int
	cutAt      int  // the change that fails
	cutLate    bool // it is made nevertheless
}

func newMachine(t *testing.T) *machine {
	t.Helper()
	m := &machine{t: t, disk: vfs.NewMem(8<<20, 8), stored: entries{}}
	must.OK(t, m.open())
	return m
}

func (m *machine) open() (err error) {
	m.disk.Kill()
	m.faulty, m.cutAt = vfs.Faulty(m.disk), 0
	m.log, err = Open(Deps{
		FS: m.faulty, Path: path, Store: m, Generation: m.generation, Allowed: func() bool { return true },
		SetGeneration: func(next uint64) error { return m.change(func() { m.generation = next }) },
	})
	if err != nil {
		return err
	}
	return m.log.Complete()
}

func (m *machine) change(do func()) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.changes++; m.changes == m.cutAt {
		if m.cutLate {
			do()
		}
		return errCut
	}
	do()
	return nil
}

func (m *machine) bounds() (first, last uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stored.bounds()
}

func (m *machine) FirstIndex() (uint64, error) {
	first, _ := m.bounds()
	return first, nil
}

func (m *machine) LastIndex() (uint64, error) {
	_, last := m.bounds()
	return last, nil
}

func (m *machine) GetLog(index uint64, entry *raft.Log) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	var ok bool
	if *entry, ok = m.stored[index]; !ok {
		return raft.ErrLogNotFound
	}
	return nil
}

func (m *machine) StoreLogs(batch []*raft.Log) error {
	return m.change(func() { m.stored.store(batch) })
}

func (m *machine) DeleteRange(first, last uint64) error {
	return m.change(func() { m.stored.remove(first, last) })
}

// content reads all of the log.
func (m *machine) content() entries {
	m.t.Helper()
	first, firstErr := m.log.FirstIndex()
	last, lastErr := m.log.LastIndex()
	must.OK(m.t, errors.Join(firstErr, lastErr))
	all := entries{}
	for i := max(first, 1) - 1; i <= last+1; i++ {
		var entry raft.Log
		if m.log.GetLog(i, &entry) == nil {
			all[i] = entry
		}
	}
	if a, b := all.bounds(); a != first || b != last {
		m.t.Fatalf("the log has %d to %d, and says %d to %d", a, b, first, last)
	}
	return all
}

// appendSized appends one record for each size of data.
func (m *machine) appendSized(sizes ...int) {
	m.t.Helper()
	for _, size := range sizes {
		last, err := m.log.LastIndex()
		must.OK(m.t, errors.Join(err, m.log.StoreLog(&raft.Log{Index: last + 1, Term: 1, Data: bytes.Repeat([]byte{byte(last)}, size)})))
	}
}

// edit changes the file behind the log's back.
func (m *machine) edit(change func(content []byte) []byte) {
	m.t.Helper()
	content, err := vfs.ReadFile(m.disk, path, 8<<20)
	must.OK(m.t, errors.Join(err, vfs.WriteFileAtomic(m.disk, "/", "/tmp", path, change(content))))
}

func randomBatch(rng *rand.Rand, first uint64) (batch []*raft.Log) {
	for i := range uint64(1 + rng.IntN(3)) {
		sizes := []int{0, 50, pageSectors*payloadBytes - entryBytes - 4, 4096, 16 << 10, rng.IntN(100 << 10), rng.IntN(1 << 20)}
		entry := &raft.Log{Index: first + i, Term: rng.Uint64(), Type: raft.LogType(rng.IntN(6)), Extensions: []byte("1234")}
		entry.Data = bytes.Repeat([]byte{byte(rng.Uint32())}, sizes[rng.IntN(1+rng.IntN(len(sizes)))])
		if rng.IntN(2) == 0 {
			entry.AppendedAt = time.Unix(0, rng.Int64())
		}
		batch = append(batch, entry)
	}
	return batch
}

// step does something that Raft does, to the log and to the model.
func (m *machine) step(rng *rand.Rand, model entries) error {
	first, last := model.bounds()
	switch op := rng.IntN(40); {
	case op < 2 && last > 0:
		if cut := first + rng.Uint64N(last-first+1); op == 0 {
			last = cut // behind a snapshot
		} else {
			first = max(cut, last-min(last, 3)) // what a new leader overrules
		}
		model.remove(first, last)
		return m.log.DeleteRange(first, last)
	case op == 2:
		return m.log.Checkpoint()
	case op == 3:
		last += 5 // behind a snapshot that was received
	}
	batch := randomBatch(rng, last+1)
	model.store(batch)
	return m.log.StoreLogs(batch)
}

// Any write, sync or change of the store may be the last before a kill or a power cut, also while the
// file is created. Refused writes need no restart.
func TestModelWithCrashes(t *testing.T) {
	t.Parallel()
	rng, outcomes := testmode.Rand(t), map[string]int{}
	for range testmode.Bulk(t, 12, 300) {
		m, model := newMachine(t), entries{}
		for step := range 120 {
			fault := "none"
			if step < 2 || rng.IntN(5) == 0 {
				fault = []string{"write", "sync", "sync", "syncdir", "store"}[rng.IntN(5)]
			}
			if m.faulty.Set(vfs.Rule{Ops: []string{fault}, Nth: 1, Short: rng.IntN(8) * sectorBytes, Err: "EIO"}); fault == "store" {
				m.cutAt = m.changes + 1 + rng.IntN(2)
			}
			next := maps.Clone(model)
			err := m.step(rng, next)
			m.cutAt = 0
			if err != nil && fault == "sync" || fault != "none" && rng.IntN(2) == 0 {
				if rng.IntN(4) > 0 {
					m.disk = m.disk.Crash(rng.Uint64())
				}
				must.OK(t, m.open())
			}
			got := m.content()
			if !got.equal(next) && (err == nil || !got.equal(model)) {
				t.Fatalf("step %d, fault %s, error %v: the log has %v, want %v", step, fault, err, slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(next)))
			}
			outcomes[fmt.Sprintf("%s failed=%t kept=%t", fault, err != nil, got.equal(next))]++
			model = got
		}
	}
	if outcomes["sync failed=true kept=false"] == 0 || outcomes["store failed=true kept=false"] == 0 {
		t.Errorf("too little has happened: %v", outcomes)
	}
}

// A flipped bit in a record is reported, also in the last one. Anywhere else it does no harm.
func TestFlippedBits(t *testing.T) {
	t.Parallel()
	rng, m := testmode.Rand(t), newMachine(t)
	m.appendSized(50, 50, 50, 50, 50, 50)
	must.OK(t, m.log.Checkpoint())
	m.appendSized(50, 5000, 50)
	want, used := m.content(), m.log.end
	for sector := range used + 2*pageSectors {
		at, bit := sector*sectorBytes+rng.IntN([]int{headerBytes, sectorBytes}[sector%2]), byte(1)<<rng.IntN(8)
		flip := func(b []byte) []byte {
			b[at] ^= bit
			return b
		}
		m.edit(flip)
		if err := m.open(); (damage.In(err) != nil) != (sector < used) || err == nil && !m.content().equal(want) {
			t.Errorf("byte %d of %d that are used: %v", at, used*sectorBytes, err)
		}
		m.edit(flip)
	}
}

func TestLostParts(t *testing.T) {
	t.Parallel()
	const page = pageSectors * sectorBytes
	for name, lose := range map[string]func(m *machine, old []byte){
		"the file": func(m *machine, _ []byte) { must.OK(m.t, m.disk.Remove(path)) },
		"its end":  func(m *machine, _ []byte) { m.edit(func(b []byte) []byte { return b[:2*page] }) },
		"the last page": func(m *machine, _ []byte) {
			m.edit(func(b []byte) []byte { return slices.Replace(b, 2*page, 3*page, make([]byte, page)...) })
		},
		"a write": func(m *machine, old []byte) {
			m.edit(func(b []byte) []byte { return slices.Replace(b, page, 2*page, old[page:2*page]...) })
		},
		"an append that passed it": func(m *machine, _ []byte) { m.stored[7] = raft.Log{Index: 7} },
		"the last generation":      func(m *machine, _ []byte) { m.generation-- },
		"the store":                func(m *machine, _ []byte) { m.generation, m.stored = 0, entries{} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			m.appendSized(1, 1, 1)
			must.OK(t, m.log.Checkpoint())
			old, err := vfs.ReadFile(m.disk, path, 8<<20)
			must.OK(t, err)
			m.appendSized(2, 2, 2)
			lose(m, old)
			if err := m.open(); damage.In(err) == nil {
				t.Errorf("it opens with %v", err)
			}
		})
	}
}

// Any sectors of an append may reach the disk, also over the remains of another one.
func TestTornAppends(t *testing.T) {
	t.Parallel()
	rng := testmode.Rand(t)
	for range testmode.Bulk(t, 20, 1000) {
		m := newMachine(t)
		m.appendSized(1)
		want := m.content()
		for range 3 {
			old, err := vfs.ReadFile(m.disk, path, 8<<20)
			must.OK(t, err)
			m.appendSized(rng.IntN(10_000))
			lost := rng.Perm(m.log.end - pageSectors)
			m.edit(func(b []byte) []byte {
				for _, i := range lost[:1+rng.IntN(len(lost))] {
					copy(image(b).sector(pageSectors+i), image(old).sector(pageSectors+i))
				}
				return b
			})
			if err := m.open(); err != nil || !m.content().equal(want) {
				t.Fatalf("the log has changed, or: %v", err)
			}
		}
	}
}

// After a step that failed, but may have reached the disk, a caller that has waited for it may still append.
func TestAppendAfterAnUncertainStep(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(m *machine) error{
		"entries": func(m *machine) error {
			m.cutAt, m.cutLate = m.changes+1, true
			return m.log.Checkpoint()
		},
		"generation": func(m *machine) error {
			m.cutAt, m.cutLate = m.changes+2, true
			return m.log.Checkpoint()
		},
		"write": func(m *machine) error {
			must.OK(m.t, m.log.Checkpoint())
			m.faulty.Set(vfs.Rule{Ops: []string{"write"}, Nth: 1, Short: pageSectors * sectorBytes, Err: "EIO"})
			err := m.log.StoreLog(&raft.Log{Index: 3})
			m.appendSized(fileSectors * sectorBytes)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			m.appendSized(1, 1)
			if fail(m) == nil {
				t.Fatal("the step has succeeded")
			}
			if name != "write" {
				m.appendSized(1)
			}
			want := m.content()
			if err := m.open(); err != nil || len(want) != 3 || !m.content().equal(want) {
				t.Errorf("the log has changed, or: %v", err)
			}
		})
	}
}

// A disk without space for the file does without, and gets it later.
func TestFileIsCreatedWhenThereIsSpace(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.faulty.Set(vfs.Rule{Ops: []string{"write"}, Short: 4096, Err: "ENOSPC"})
	m.appendSized(1, 1)
	if _, err := m.disk.Stat(path); !errors.Is(err, os.ErrNotExist) || len(m.stored) != 2 || m.faulty.Fired() != 1 {
		t.Fatalf("%d attempts, %d stored entries, and the file: %v", m.faulty.Fired(), len(m.stored), err)
	}
	m.faulty.Set()
	m.appendSized(make([]int, createInterval)...)
	before := m.changes
	if m.appendSized(1); m.changes != before {
		t.Error("appends still go to the store")
	}
}

func TestReadersDuringCheckpoints(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.appendSized(1)
	var wg sync.WaitGroup
	defer wg.Wait()
	done := make(chan struct{})
	defer close(done)
	wg.Go(func() {
		for seen := uint64(0); ; {
			select {
			case <-done:
				return
			default:
			}
			var entry raft.Log
			first, _ := m.log.FirstIndex()
			last, _ := m.log.LastIndex()
			if err := m.log.GetLog(last, &entry); err != nil || entry.Index != last || first != 1 || last < seen {
				t.Errorf("after %d the log has %d to %d: %v", seen, first, last, err)
				return
			}
			seen = last
		}
	})
	for range 300 {
		m.appendSized(1, 1)
		must.OK(t, m.log.Checkpoint())
	}
}
