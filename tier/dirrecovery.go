package tier

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"millrace/internal/wait"
)

// maxProbePause is the longest pause between two probes of a failed directory, in
// multiples of Config.ProbeInterval. A directory that has served for that long starts
// again with the shortest pause.
const maxProbePause = 32

// supervise manages the i-th directory until ctx ends: it runs the scrubber while the
// directory is in service, takes it offline when it fails, and recovers it when it can be
// used again.
func (s *Store) supervise(ctx context.Context, i int) {
	probe := s.current()[i].cfg.ProbeInterval.Std()
	pauses := wait.Doubling(probe, maxProbePause*probe, 0)
	var told string // why it did not come back
	for {
		d := s.current()[i]
		if d.failure() == nil {
			began := time.Now()
			d.serve(ctx)
			if ctx.Err() != nil {
				return
			}
			if time.Since(began) > maxProbePause*probe {
				pauses.Reset()
			}
			told = d.failure().Error()
		}
		s.takeOffline(d)
		if wait.For(ctx, pauses.NextBackOff()) != nil {
			return
		}
		if err := s.recoverFailed(i); err != nil && err.Error() != told {
			told = err.Error()
			d.log.Warn("cache directory cannot be used yet", slog.Any("reason", err))
		}
	}
}

// serve runs the background work of the eviction policy, if it has any, and the scrubber,
// until the directory fails or ctx ends.
func (d *dir) serve(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var policy sync.WaitGroup
	if p, ok := d.queue.(runner); ok {
		policy.Go(func() { p.run(ctx) })
	}
	d.scrub(ctx)
	cancel()
	policy.Wait()
}

// recoverFailed opens a failed directory as at the start, and adopts its files. Each page
// is compared with its checksum before it is served. A file that was cached elsewhere
// meanwhile stays there.
func (s *Store) recoverFailed(i int) error {
	old := s.current()[i]
	if err := old.checkSameDisk(); err != nil {
		return err
	}
	num, ok := s.takeNumber()
	if !ok {
		return old.unusable(errors.New("cache directories failed too often in this run")).WithHint("restart the worker")
	}
	d, err := s.reopen(old, num)
	if err != nil {
		s.giveNumber(num)
		return err
	}
	s.dirsMu.Lock()
	s.dirs[i] = d
	if !s.anyFailed() {
		s.missed, s.missedUnpinned = missedDrops{}, missedDrops{}
	}
	s.dirsMu.Unlock()
	d.shrink()
	d.log.Info("cache directory is in service again")
	return nil
}

// reopen opens the path of a failed directory under a new number, since handles may still
// have parts with the old one.
func (s *Store) reopen(old *dir, num uint8) (*dir, error) {
	// What is found comes into a store of its own first, so that nobody meets
	// a directory that is half recovered.
	cluster := *s.cluster.Load()
	staging := newStore(s.opts, s.log)
	staging.byBlock, staging.opts.OnChange, staging.opts.ClusterID = s.byBlock, nil, cluster
	d := newDir(old.cfg, num, staging)
	d.slow = old.slow
	if err := d.open(); err != nil {
		return nil, err
	}
	r, err := s.recoverReopened(d, cluster)
	if err != nil {
		d.closeIdle()
		return nil, errors.Join(err, d.index.Close(), d.lock.Close())
	}
	d.store = s
	d.ioErrors.Store(old.ioErrors.Load())
	s.raiseSerial(staging.serial.Load())
	s.byNumber[num] = d
	s.adoptLate(d, r)
	return d, nil
}

// takeNumber returns a number that no directory ever had in this run.
func (s *Store) takeNumber() (num uint8, ok bool) {
	s.dirsMu.Lock()
	defer s.dirsMu.Unlock()
	i := slices.Index(s.numbers[:], false)
	if i < 0 {
		return 0, false
	}
	s.numbers[i] = true
	return uint8(i), true
}

// giveNumber gives back a number that no part ever had.
func (s *Store) giveNumber(num uint8) {
	s.dirsMu.Lock()
	defer s.dirsMu.Unlock()
	s.numbers[num] = false
}

func (s *Store) raiseSerial(to uint64) {
	for {
		have := s.serial.Load()
		if have >= to || s.serial.CompareAndSwap(have, to) {
			return
		}
	}
}

// recoverReopened reads the index of a directory that had failed, and proves by a sync
// that its disk takes writes.
func (s *Store) recoverReopened(d *dir, cluster string) (*recovery, error) {
	if s.byBlock && !d.canPunch {
		return nil, d.unusable(errors.New("its file system cannot punch holes any more")).WithHint("restart the worker")
	}
	have, err := d.format(cluster)
	if err == nil && have != cluster {
		err = d.writeFormat(cluster)
	}
	if err != nil {
		return nil, err
	}
	r, err := d.recover()
	if err != nil {
		return nil, err
	}
	return r, d.lock.SyncFS()
}

// adoptLate takes the parts of a directory that comes back into the store.
func (s *Store) adoptLate(d *dir, r *recovery) {
	for _, p := range r.parts {
		p.mu.Lock()
		adopted, changed := s.adoptPart(p), p.changedBlocks()
		p.mu.Unlock()
		if !adopted {
			d.detach(p, false)
			continue
		}
		s.notify(p.id, changed)
	}
}

// adoptPart is false if the store has another part of the file, or was told
// to drop it meanwhile. p.mu is held.
func (s *Store) adoptPart(p *part) bool {
	if p.has(partDead) { // evicted already for one that came before
		return true
	}
	// A drop comes before, and is known, or after, and finds the part.
	s.dirsMu.RLock()
	defer s.dirsMu.RUnlock()
	if s.missed.has(p) || s.missedUnpinned.has(p) && !s.isPinned(p) {
		return false
	}
	sh := s.shardOf(p.id)
	sh.mu.Lock()
	taken := sh.parts[p.id] != nil
	if !taken {
		sh.parts[p.id] = p
	}
	sh.mu.Unlock()
	if taken {
		return false
	}
	p.flags |= partIndexed
	s.cachedBytes.Add(p.cachedBytes())
	s.cachedFiles.Add(1)
	s.supersede(s.paths.adopt(p))
	s.enroll(p)
	return true
}

// missedDrops is what was dropped while a directory was out of service. Past
// maxMissed, nothing that such a directory had is taken back.
type missedDrops struct {
	list []Place
	all  bool
}

const maxMissed = 1000

// anyFailed reports whether a directory is out of service. dirsMu is held.
func (s *Store) anyFailed() bool {
	return slices.ContainsFunc(s.dirs, func(d *dir) bool { return d.failure() != nil })
}

// noteDrop remembers a drop if there is a directory that misses it.
func (s *Store) noteDrop(d Place, keepPinned bool) {
	s.dirsMu.Lock()
	defer s.dirsMu.Unlock()
	m := &s.missed
	if keepPinned {
		m = &s.missedUnpinned
	}
	switch {
	case !s.anyFailed():
	case slices.Contains(m.list, d):
	case len(m.list) == maxMissed:
		m.all = true
	default:
		m.list = append(m.list, d)
	}
}

func (m *missedDrops) has(p *part) bool {
	return m.all || slices.ContainsFunc(m.list, func(d Place) bool {
		return p.mountID == d.MountID && isBelow(p.path(), d.Path)
	})
}

// supersede makes older versions of files the first to be evicted.
func (s *Store) supersede(parts []*part) {
	for _, p := range parts {
		s.dirOf(p).superseded.add(p)
	}
}

// current returns the directories in the order of their tiers, each as it is
// in service or was last.
func (s *Store) current() []*dir {
	s.dirsMu.RLock()
	defer s.dirsMu.RUnlock()
	return slices.Clone(s.dirs)
}
