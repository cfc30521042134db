package mounts

import (
	"fmt"
	"slices"
	"strconv"

	"millrace/cachemaster/fsm"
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
	c.Options[ufs.OptionCopies] = strconv.Itoa(n)
	risk := "files are lost with their disk"
	if writesBack(c.Options) {
		risk = "what is not uploaded yet is lost with its disk"
	}
	if n > 1 {
		risk = "writes wait while one of them is down"
	}
	return []string{fmt.Sprintf("it has copies=%d, since the workers are in %s: %s; with more of them, run `millrace ufs set %s copies=3`",
		n, domainsText(n), risk, c.Path)}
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
