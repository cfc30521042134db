package main

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"millrace/test/harness"
	"millrace/test/trial"
)

// troubleHost does one bad thing after the other until ctx ends, and leaves everything repaired.
func (s *soak) troubleHost(ctx context.Context, rng *rand.Rand) error {
	answers := s.wrongAnswers(rng)
	failS3 := func(ctx context.Context, rng *rand.Rand) error { return answers[rng.IntN(len(answers))](ctx, rng) }
	return s.trouble(ctx, rng, []fault{
		s.bounce(s.worker), s.bounce(s.worker), s.bounce(s.master), s.bounce(s.mount), s.fillTier, s.loseWrites, s.loseWrites, failS3, failS3,
	})
}

// bounce kills or stops a role, and starts it again.
func (s *soak) bounce(p *harness.Process) fault {
	who := choice{p.Name, func(context.Context, *rand.Rand) (*harness.Process, error) { return p, nil }}
	return func(ctx context.Context, rng *rand.Rand) error {
		if p == s.mount {
			s.mountEnds.Add(1)
			s.mountIsUp.Store(false)
			defer s.mountIsUp.Store(true)
		}
		return []fault{s.kill(who), s.restart(who)}[rng.IntN(2)](ctx, rng)
	}
}

// fillTier takes all that is left of a tier's file system for a while.
func (s *soak) fillTier(ctx context.Context, rng *rand.Rand) error {
	what, fill := "disk", s.thin.Fill
	if rng.IntN(2) == 0 {
		what, fill = "memory", s.memory.Fill
	}
	s.log.Happen("fill the file system of the cache's " + what)
	free, err := fill()
	if err != nil {
		return s.unlessBroken(ctx, err)
	}
	trial.Sleep(ctx, trial.Between(rng, 500*time.Millisecond, 3*time.Second))
	return s.unlessBroken(ctx, free())
}

// unlessBroken returns the error of something that was done to a disk, unless the cache's
// file system has broken, which is then repaired. It may notice long after a lost write.
func (s *soak) unlessBroken(ctx context.Context, err error) error {
	if err != nil && s.thin.Broken() {
		return s.repairDisk(ctx)
	}
	return err
}

// loseWrites has the kernel fail to write back what the worker keeps, for a while,
// and then drop it from its memory.
func (s *soak) loseWrites(ctx context.Context, rng *rand.Rand) error {
	if s.thin.Broken() { // since the last time
		return s.repairDisk(ctx)
	}
	s.log.Happen("the cache's disk loses what is written to it")
	heal, err := s.thin.LoseWrites()
	if err != nil {
		return s.unlessBroken(ctx, err)
	}
	trial.Sleep(ctx, trial.Between(rng, 500*time.Millisecond, 3*time.Second))
	if err := heal(); err != nil {
		return err
	}
	switch broken, err := s.resync(ctx); {
	case err != nil:
		return err
	case broken:
		return s.repairDisk(ctx)
	}
	return s.thin.Forget()
}

// resync waits until the worker has on its disk what that lost, or the file system
// turns out to have lost something of its own.
func (s *soak) resync(ctx context.Context) (broken bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	var looks sync.WaitGroup
	looks.Go(func() {
		look := time.NewTicker(100 * time.Millisecond)
		defer look.Stop()
		for !s.thin.Broken() {
			select {
			case <-look.C:
			case <-ctx.Done():
				return
			}
		}
		cancel()
	})
	err = s.cluster.DiskHasAll(ctx, s.worker)
	cancel()
	looks.Wait()
	if s.thin.Broken() {
		return true, nil
	}
	return false, err
}

// repairDisk mounts the file system of the cache's disk anew, as nobody uses it.
func (s *soak) repairDisk(ctx context.Context) error {
	s.log.Happen("the file system of the cache's disk broke and is mounted anew")
	s.mountEnds.Add(1)
	s.mountIsUp.Store(false)
	s.mount.Kill()
	s.worker.Kill()
	if err := s.thin.Restore(ctx); err != nil {
		return err
	}
	for _, p := range []*harness.Process{s.worker, s.mount} {
		if err := s.begin(ctx, p); err != nil {
			return err
		}
	}
	s.mountIsUp.Store(true)
	return nil
}
