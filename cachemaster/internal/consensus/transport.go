package consensus

import (
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Raft's configuration has the members' addresses, and only a leader can change it. When most of
// them have moved, it leads nowhere, and no leader could be elected to correct it. So the
// transport prefers the addresses at which the members were found.

// Locations is where other nodes are now, as they say themselves.
type Locations struct {
	// Members has the addresses of this group's nodes, by ID. It need not be complete.
	Members map[string]string
	// Foreign are the addresses of other clusters' nodes, which may have the same IDs.
	Foreign []string
}

// Locate replaces what is known of the others. It may be called before Start.
func (n *Node) Locate(l Locations) { n.locations.Store(&l) }

// transport sends a message to where its receiver is, and takes an answer only from that node.
// Otherwise one that has taken over another's address would be counted twice.
type transport struct {
	*raft.NetworkTransport

	self      raft.ServerID
	locations *atomic.Pointer[Locations]
	acks      *acks
	inbox     *inbox
	stopInbox func()
}

// newTransport begins to accept connections. Close must be called.
func (n *Node) newTransport(in *inbox) *transport {
	t := &transport{self: n.conf.LocalID, locations: &n.locations, acks: newAcks(), inbox: in}
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: n.conns, MaxPool: raftPool, Timeout: raftTimeout, Logger: n.conf.Logger,
		// No pipelines: in one whose follower turned away, the library's sender
		// may wait for ever, and the end of Raft for the sender. A message
		// carries many entries anyway.
		MaxRPCsInFlight: 1,
	})
	t.NetworkTransport.SetHeartbeatHandler(t.inbox.takeHeartbeat)
	var running sync.WaitGroup
	running.Go(func() { t.inbox.run(t.NetworkTransport.Consumer(), n.deps.Log) })
	t.stopInbox = sync.OnceFunc(func() {
		close(t.inbox.stop)
		running.Wait()
	})
	return t
}

// Close implements raft.WithClose.
func (t *transport) Close() error {
	t.stopInbox()
	return t.NetworkTransport.Close()
}

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.inbox.requests }

// SetHeartbeatHandler implements raft.Transport. The library's handler is not used: see inbox.
func (*transport) SetHeartbeatHandler(func(raft.RPC)) {}

// EncodePeer implements raft.Transport. A node remembers by it whom it has voted for, so it must differ
// between two that have had one address. Nobody dials it.
func (*transport) EncodePeer(id raft.ServerID, address raft.ServerAddress) []byte {
	return fmt.Appendf(nil, "%s@%s", id, address)
}

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(id raft.ServerID, stored raft.ServerAddress, in *raft.AppendEntriesRequest, out *raft.AppendEntriesResponse) error {
	// A follower commits up to the end of its own log, but this request proves only this much of it to be right.
	last := in.PrevLogEntry + uint64(len(in.Entries))
	in.LeaderCommitIndex = min(in.LeaderCommitIndex, last)
	got := ack{term: in.Term, request: t.acks.sent.Add(1)}
	err := t.call(id, stored, out, func(to raft.ServerAddress) error { return t.NetworkTransport.AppendEntries(id, to, in, out) })
	if err == nil && out.Success {
		got.index = last
		t.acks.add(id, got)
	}
	return err
}

// RequestVote implements raft.Transport.
func (t *transport) RequestVote(id raft.ServerID, stored raft.ServerAddress, in *raft.RequestVoteRequest, out *raft.RequestVoteResponse) error {
	return t.call(id, stored, out, func(to raft.ServerAddress) error { return t.NetworkTransport.RequestVote(id, to, in, out) })
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, stored raft.ServerAddress, in *raft.RequestPreVoteRequest, out *raft.RequestPreVoteResponse) error {
	return t.call(id, stored, out, func(to raft.ServerAddress) error { return t.NetworkTransport.RequestPreVote(id, to, in, out) })
}

// InstallSnapshot implements raft.Transport.
func (t *transport) InstallSnapshot(id raft.ServerID, stored raft.ServerAddress, in *raft.InstallSnapshotRequest, out *raft.InstallSnapshotResponse, data io.Reader) error {
	return t.call(id, stored, out, func(to raft.ServerAddress) error { return t.NetworkTransport.InstallSnapshot(id, to, in, out, data) })
}

// TimeoutNow implements raft.Transport.
func (t *transport) TimeoutNow(id raft.ServerID, stored raft.ServerAddress, in *raft.TimeoutNowRequest, out *raft.TimeoutNowResponse) error {
	return t.call(id, stored, out, func(to raft.ServerAddress) error { return t.NetworkTransport.TimeoutNow(id, to, in, out) })
}

// standNow makes a voter stand for election at once.
func (t *transport) standNow(s raft.Server) error {
	request := &raft.TimeoutNowRequest{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.self), Addr: t.EncodePeer(t.self, t.LocalAddr())}
	return t.TimeoutNow(s.ID, s.Address, request, &raft.TimeoutNowResponse{})
}

func (t *transport) call(id raft.ServerID, stored raft.ServerAddress, answer raft.WithRPCHeader, send func(raft.ServerAddress) error) error {
	to, known := stored, t.locations.Load()
	if found, ok := known.Members[string(id)]; ok {
		to = raft.ServerAddress(found)
	}
	switch {
	case id == t.self:
		return send(stored)
	case to == t.LocalAddr():
		return fmt.Errorf("master %s is not found: its last address, %s, is this master's now", id, to)
	case slices.Contains(known.Foreign, string(to)):
		return fmt.Errorf("master %s is not found: its last address, %s, is that of another cluster's master now", id, to)
	}
	if err := send(to); err != nil {
		return err
	}
	// The answers to snapshots and to TimeoutNow have no ID, and decide no election or commit.
	if from := string(answer.GetRPCHeader().ID); from != "" && from != string(id) {
		return fmt.Errorf("master %s is not found: its last address, %s, is that of master %s now", id, to, from)
	}
	return nil
}
