package e2e_test

import (
	"fmt"
	"os"
	"testing"
	"time"
)

func (s *site) modified(name string) time.Time {
	s.t.Helper()
	info, err := os.Stat(s.path(name))
	s.ok(err)
	return info.ModTime()
}

// TestTimesOfDirectories: a change shows in its directory at once on its own mount, and on
// others by the invalidation alone.
func TestTimesOfDirectories(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"s3", "local"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, kind, "--ufs-opt", "freshness=never")
			if kind == "local" {
				s.ok(os.Mkdir(s.local+"/d", 0o755))
			}
			s.seed("old", "d/old")
			others := []*site{s.mountAgain("rw"), s.mountAgain("ro")}
			for _, step := range []struct {
				what, dir string
				change    func()
			}{
				{"write", "d", func() { s.sh(`echo 1 > d/f`) }},
				{"store", "d", func() { s.sh(`echo 2 >> d/f`) }},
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
					t.Fatalf("%s: the time went from %v to %v", step.what, was, own)
				}
				for i, m := range others {
					eventually(t, step.what, func() error {
						if now := m.modified(step.dir); !now.After(before[i]) {
							return fmt.Errorf("another mount shows %v", now)
						}
						return nil
					})
				}
				s.up.run("sync", "/") // all mounts have heard of everything
				if now := s.modified(step.dir); kind == "s3" && !now.Equal(own) {
					t.Errorf("%s: the invalidation changed the time from %v to %v", step.what, own, now)
				}
			}
			past := time.Unix(1e9, 0)
			s.ok(os.Chtimes(s.path("d"), past, past))
			if now := s.modified("d"); now.Equal(past) != (kind == "local") {
				t.Errorf("after utimes the time is %v", now)
			}
		})
	}
}
