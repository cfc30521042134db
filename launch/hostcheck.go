package launch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"millrace/internal/daemon"
)

// Doubts returns warnings about a valid configuration that seems to be meant for another host, or lacks its certificates.
// They are not errors: a file may be checked where it is not used, and the masters of a cluster
// may differ from its initial voters. Each line begins with the path of a key.
func (s *Settings) Doubts(ctx context.Context) error {
	listens := map[string]string{}
	if len(s.Master.Voters) > 0 {
		listens["master.listen"], listens["master.raft_listen"] = s.Master.Listen, s.Master.RaftListen
	}
	if len(s.Worker.Tiers) > 0 || s.Worker.Memory > 0 {
		listens["worker.listen"], listens["worker.data_listen"] = s.Worker.Listen, s.Worker.DataListen
	}
	var (
		mu   sync.Mutex
		list []error
		wg   sync.WaitGroup
	)
	look := func(key, address string, mine bool) {
		wg.Go(func() { // name lookups may be slow
			w, err := daemon.FindWay(ctx, address)
			switch role, _, _ := strings.Cut(key, "."); {
			case err != nil || !mine:
			case !w.Here():
				err = fmt.Errorf("%s is not an address of this host%s: is this another host's configuration?", address, ownAddressText(w))
			case key == role+".listen": // once for a role
				err = s.checkExposed(ctx, role, address)
			}
			if err != nil {
				err = fmt.Errorf("%s: %w", key, err)
			}
			mu.Lock()
			defer mu.Unlock()
			list = append(list, err)
		})
	}
	for key, address := range listens {
		look(key, address, true)
	}
	for _, m := range s.Cluster.Masters {
		look("cluster.masters", m, false)
	}
	wg.Wait()
	list = append(list, s.checkVoters(ctx))
	list = slices.DeleteFunc(list, func(err error) bool { return err == nil })
	slices.SortFunc(list, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return errors.Join(list...)
}

func ownAddressText(w daemon.Way) string {
	if !w.From.IsValid() {
		return ""
	}
	return ", which has " + w.From.String()
}

// checkVoters reports a list of initial voters that lacks this host, or has it under another ID.
// Either would bootstrap no cluster, or a second one.
func (s *Settings) checkVoters(ctx context.Context) error {
	c := &s.Master
	if c.Join {
		return nil
	}
	if len(c.Voters) == 0 {
		all := routesTo(ctx, s.Cluster.Masters)
		own := func(w route) bool { return w.Here() && !w.To.IsLoopback() && samePort(w.address, c.Listen) }
		if slices.ContainsFunc(all, own) && len(remote(all)) > 0 {
			return errors.New("master.voter: there is none, so this master would bootstrap a cluster of its own: " +
				"list all initial masters, with the same list on each host")
		}
		return nil
	}
	for _, v := range c.Voters {
		if v.ID == c.ID || !samePort(v.Raft, c.RaftListen) {
			continue
		}
		if w, err := daemon.FindWay(ctx, v.Raft); err == nil && w.Here() && !w.To.IsLoopback() {
			return fmt.Errorf("master.id: it is %q, but the master at %s, on this host, is %q in master.voter", c.ID, v.Raft, v.ID)
		}
	}
	return nil
}

// firstStart reports whether a role's data directory is empty or missing.
func firstStart(dataDir string) bool {
	entries, err := os.ReadDir(dataDir)
	return len(entries) == 0 && (err == nil || errors.Is(err, os.ErrNotExist))
}
