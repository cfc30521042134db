package consensus

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"millrace/internal/errs"
)

// Servers returns the group's newest configuration, which may not be committed
// yet, and the log index that it is from.
func (n *Node) Servers() ([]raft.Server, uint64, error) {
	f := n.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, 0, n.translate(err, "read Raft configuration")
	}
	return f.Configuration().Servers, f.Index(), nil
}

// Member returns a master of the group.
func (n *Node) Member(id string) (s raft.Server, ok bool, err error) {
	servers, _, err := n.Servers()
	for _, s := range servers {
		if string(s.ID) == id {
			return s, true, err
		}
	}
	return raft.Server{}, false, err
}

// Alone reports whether this master is the only voter. Nobody else can lead
// then, not even where the change that made it so is not committed: a group
// changes by one voter at a time, and one of two needs the vote of this one.
func (n *Node) Alone() bool {
	voters := n.voters()
	return len(voters) == 1 && string(voters[0].ID) == n.id
}

// voters returns those of the newest configuration; none if that is not known.
func (n *Node) voters() []raft.Server {
	servers, _, _ := n.Servers()
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// Majority returns how many masters have synced an entry when it is committed; 0 if that is not known.
func (n *Node) Majority() int {
	if voters := len(n.voters()); voters > 0 {
		return voters/2 + 1
	}
	return 0
}

// Readdress stores the address that a member has now. Only the leader can. Raft allows no address
// twice, so a member that had this one before is left without any, until it is readdressed too.
func (n *Node) Readdress(id, address string) error {
	n.changing.Lock()
	defer n.changing.Unlock()
	servers, _, err := n.Servers()
	if err != nil {
		return err
	}
	for _, s := range servers {
		if string(s.ID) != id && string(s.Address) == address {
			if err := n.setAddress(string(s.ID), "unknown-"+string(s.ID)); err != nil {
				return err
			}
		}
	}
	return n.setAddress(id, address)
}

// setAddress needs n.changing.
func (n *Node) setAddress(id, address string) error {
	servers, index, err := n.Servers()
	if err != nil {
		return err
	}
	for _, s := range servers {
		if string(s.ID) != id || string(s.Address) == address {
			continue
		}
		var f raft.IndexFuture
		if s.Suffrage == raft.Voter {
			f = n.raft.AddVoter(s.ID, raft.ServerAddress(address), index, n.cfg.ApplyTimeout)
		} else {
			f = n.raft.AddNonvoter(s.ID, raft.ServerAddress(address), index, n.cfg.ApplyTimeout)
		}
		return n.changed(f.Error(), "correct the address of master", id)
	}
	return nil
}

// Barrier returns when all that was in the log before is committed and applied.
func (n *Node) Barrier() error {
	return n.changed(n.raft.Barrier(n.cfg.ApplyTimeout).Error(), "wait for the log of master", n.id)
}

// AddNonvoter lets a master have the log, without a vote.
func (n *Node) AddNonvoter(id, address string) error {
	n.changing.Lock()
	defer n.changing.Unlock()
	err := n.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(address), 0, n.cfg.ApplyTimeout).Error()
	return n.changed(err, "add master", id)
}

// AddVoter gives an admitted master its vote.
func (n *Node) AddVoter(id, address string) error {
	n.changing.Lock()
	defer n.changing.Unlock()
	err := n.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(address), 0, n.cfg.ApplyTimeout).Error()
	return n.changed(err, "add master", id)
}

// Remove takes a master out of the group.
func (n *Node) Remove(id string) error {
	n.changing.Lock()
	defer n.changing.Unlock()
	return n.changed(n.raft.RemoveServer(raft.ServerID(id), 0, n.cfg.ApplyTimeout).Error(), "remove master", id)
}

// changed says what became of a change of the group.
func (n *Node) changed(err error, op, id string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return errs.E(errs.Unavailable, op, id, fmt.Errorf("the group is changing already: %w", err))
	}
	return errs.Wrap(n.uncommitted(err, op), op, id)
}
