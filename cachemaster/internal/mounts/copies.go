package mounts

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/members"
	"millrace/internal/text"
	"millrace/ufs"
)

// domains counts the failure domains of the registered workers that do not drain.
func (s *Service) domains() int {
	all, registered := make(map[string]bool), s.Raft.State().Workers
	for _, w := range s.Members.Workers() {
		if !registered[w.GetId()].Draining {
			all[members.DomainOf(w)] = true
		}
	}
	return len(all)
}

func hasCopies(c *fsm.AddUFS) bool { return c.URI == ufs.NativeURI || writesBack(c.Options) }

// chooseCopies gives an under-store with a tree whose copies nobody has set as many as the cluster has
// failure domains for. One that is bound already keeps its number.
func (s *Service) chooseCopies(c *fsm.AddUFS) (warnings []string) {
	if _, given := c.Options[ufs.OptionCopies]; given || !hasCopies(c) {
		return s.warnOfCopies(c)
	}
	bound := s.Raft.State().Mounts
	if i := slices.IndexFunc(bound, func(m fsm.Mount) bool { return m.Path == c.Path }); i >= 0 {
		if copies, ok := bound[i].Options[ufs.OptionCopies]; ok {
			c.Options[ufs.OptionCopies] = copies
		}
		if bound[i].Native != nil || writesBack(bound[i].Options) || c.Options[ufs.OptionCopies] != "" {
			return nil
		}
	}
	n := s.domains()
	if n == 0 || n >= ufs.MaxCopies {
		c.Options[ufs.OptionCopies] = strconv.Itoa(ufs.MaxCopies)
		return nil
	}
	c.Options[ufs.OptionCopies], c.CopiesGrow = strconv.Itoa(n), true
	risk := "files are lost with their disk"
	if writesBack(c.Options) {
		risk = "what is not uploaded yet is lost with its disk"
	}
	if n > 1 {
		risk = "writes wait while one of them is down"
	}
	return []string{fmt.Sprintf("it has copies=%d, since the workers are in %s: %s; the number grows to 3 when more join",
		n, domainsText(n), risk)}
}

// GrowCopies raises the copies that nobody has set to the number of failure domains, until ctx ends. This master leads.
func (s *Service) GrowCopies(ctx context.Context) {
	for await.Sleep(ctx, s.Clock, time.Second) == nil {
		for _, m := range s.Raft.State().Mounts {
			if m.CopiesGrow {
				s.growCopies(ctx, m)
			}
		}
	}
}

// leastFree is the space that a domain needs in order to count. Writes would fail for a replica that it cannot take.
const leastFree = 256 << 20

func (s *Service) growCopies(ctx context.Context, m fsm.Mount) {
	has, _ := ufs.ParseCopies(m.Options) // it was checked when it was set
	if s.domains() <= has {
		return
	}
	n := 0
	for _, free := range s.FreeByDomain(ctx) {
		if free >= leastFree && n < ufs.MaxCopies {
			n++
		}
	}
	if n <= has {
		return
	}
	options := maps.Clone(m.Options)
	options[ufs.OptionCopies] = strconv.Itoa(n)
	_, err := s.Raft.Apply(ctx, fsm.Command{SetUFS: &fsm.SetUFS{
		Path: m.Path, Was: m.Changed, Options: options, Freshness: m.Freshness, TTLMillis: m.TTLMillis,
		Back: s.treeOver(options), CopiesGrow: n < ufs.MaxCopies,
	}})
	if err == nil { // or it is tried again
		s.Log.InfoContext(ctx, "more hosts have joined, so files get more replicas", "path", string(m.Path), "copies", n)
	}
}

// warnOfCopies says if the cluster cannot keep as many copies as an under-store is to have.
func (s *Service) warnOfCopies(c *fsm.AddUFS) []string {
	copies, _ := ufs.ParseCopies(c.Options) // opening it checks that
	n := s.domains()
	if !hasCopies(c) || n == 0 || n >= copies {
		return nil
	}
	effect := fmt.Sprintf("files have %d copies", n)
	if n < ufs.Quorum(copies) {
		effect = "writes fail"
	}
	return []string{fmt.Sprintf("it has copies=%d, but the workers are in %s: %s until there are more", copies, domainsText(n), effect)}
}

func domainsText(n int) string {
	return text.Plural(int64(n), "failure domain (host)", "failure domains (hosts)")
}
