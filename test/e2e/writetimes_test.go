package e2e_test

import (
	"fmt"
	"os"
	"time"
)

func (s *site) modified(name string) time.Time {
	s.t.Helper()
	info, err := os.Stat(s.path(name))
	s.ok(err)
	return info.ModTime()
}

// timesOfDirectories: a change shows in its directory at once on its own mount, and on
// others by the invalidation alone.
func timesOfDirectories(s *site, others otherMounts) {
	s.up.run("ufs", "set", "/", "freshness=never")
	if s.s3 == nil {
		s.ok(os.Mkdir(s.local+"/d", 0o755))
	}
	s.seed("old", "d/old")
	for _, step := range []struct {
		what, dir string
		change    func()
	}{
		{"write", "d", func() { s.sh(`echo 1 > d/f`) }},
		{"store", "d", func() { s.sh(`echo 2 > d/f`) }},
		{"rename", "d", func() { s.ok(os.Rename(s.path("d/f"), s.path("d/g"))) }},
		{"remove", "d", func() { s.ok(os.Remove(s.path("d/g"))) }},
		{"mkdir", "d", func() { s.ok(os.Mkdir(s.path("d/sub"), 0o755)) }},
		{"write below", "d/sub", func() { s.sh(`echo 1 > d/sub/f`) }},
		{"write in the root", "", func() { s.sh(`echo 1 > f`) }},
	} {
		before := []time.Time{others[0].modified(step.dir), others[1].modified(step.dir)}
		was := s.modified(step.dir)
		step.change()
		own := s.modified(step.dir)
		if !own.After(was) {
			s.t.Fatalf("%s: the time went from %v to %v", step.what, was, own)
		}
		for i, m := range others {
			eventually(s.t, step.what, func() error {
				if now := m.modified(step.dir); !now.After(before[i]) {
					return fmt.Errorf("another mount shows %v", now)
				}
				return nil
			})
		}
		s.up.run("sync", "/") // all mounts have heard of everything
		if now := s.modified(step.dir); s.s3 != nil && !now.Equal(own) {
			s.t.Errorf("%s: the invalidation changed the time from %v to %v", step.what, own, now)
		}
	}
	past := time.Unix(1e9, 0)
	s.ok(os.Chtimes(s.path("d"), past, past))
	if now := s.modified("d"); !now.Equal(past) {
		s.t.Errorf("after utimes the time is %v", now)
	}
	s.sh(`echo 1 > d/later`)
	eventually(s.t, "a later change counts", func() error {
		if now := others[0].modified("d"); time.Since(now) > time.Hour {
			return fmt.Errorf("another mount shows %v", now)
		}
		return nil
	})
}
