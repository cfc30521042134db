package consensus

import (
	"errors"
	"log/slog"
	"slices"

	"github.com/hashicorp/raft"

	"millrace/cachemaster/internal/damage"
)

// inbox passes the requests of other nodes to the library, all of them through its main loop.
//
// By itself the library handles heartbeats outside that loop, where a change of term races with it: a deposed
// leader can store an entry under its successor's term (https://github.com/hashicorp/raft/issues/695).
type inbox struct {
	self     raft.ServerID
	log      *raftLog
	snapshot uint64 // the index of the snapshot that the node was started with or sent; only run uses it

	requests  chan raft.RPC // the main loop reads these
	heartbeat chan raft.RPC // one that was answered, and that the main loop has yet to see
	stop      chan struct{}
}

// newInbox also finishes the installation of the newest snapshot, which a crash may have interrupted.
func newInbox(self raft.ServerID, log *raftLog, snapshots raft.SnapshotStore) (*inbox, error) {
	in := &inbox{self: self, log: log, requests: make(chan raft.RPC), heartbeat: make(chan raft.RPC, 1), stop: make(chan struct{})}
	newest, err := snapshotAfter(snapshots, 0)
	if newest != nil {
		err = in.installed(newest.Index, newest.Term)
	}
	return in, err
}

// run forwards requests until stop is closed.
func (in *inbox) run(received <-chan raft.RPC, log *slog.Logger) {
	for {
		var rpc raft.RPC
		select {
		case rpc = <-in.heartbeat:
		case rpc = <-received:
		case <-in.stop:
			return
		}
		switch request := rpc.Command.(type) {
		case *raft.InstallSnapshotRequest:
			if err := in.install(rpc, request); err != nil {
				log.Error("the Raft log keeps entries that a snapshot has replaced", "error", err)
			}
		case *raft.AppendEntriesRequest:
			in.skipSnapshot(request)
			in.forward(rpc)
		default:
			in.forward(rpc)
		}
	}
}

// forward reports whether the main loop has taken the request, which it then answers.
func (in *inbox) forward(rpc raft.RPC) bool {
	select {
	case in.requests <- rpc:
		return true
	case <-in.stop:
		return false
	}
}

// takeHeartbeat answers a heartbeat of the current term at once. The main loop also writes to the disk, and
// heartbeats that waited for a slow one would depose the leader. It runs on the connection's goroutine.
func (in *inbox) takeHeartbeat(rpc raft.RPC) {
	heartbeat, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || heartbeat.Term != in.log.term.Load() {
		in.forward(rpc)
		return
	}
	answer := &raft.AppendEntriesResponse{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(in.self), Term: heartbeat.Term, Success: true}
	select {
	case in.heartbeat <- raft.RPC{Command: heartbeat, RespChan: make(chan raft.RPCResponse, 1)}:
	default: // one is enough to restart the election timer
	}
	rpc.Respond(answer, nil)
}

// install lets no other request in between a snapshot and the cleanup of the log.
func (in *inbox) install(rpc raft.RPC, snapshot *raft.InstallSnapshotRequest) (err error) {
	answered := make(chan raft.RPCResponse, 1)
	if !in.forward(raft.RPC{Command: snapshot, Reader: rpc.Reader, RespChan: answered}) {
		return nil
	}
	answer := <-answered
	if r, ok := answer.Response.(*raft.InstallSnapshotResponse); ok && r.Success {
		err = in.installed(snapshot.LastLogIndex, snapshot.LastLogTerm)
	}
	rpc.Respond(answer.Response, errors.Join(answer.Error, err)) // after an error the leader sends it again
	return err
}

// installed deletes the entries up to a snapshot's, unless the log has that very entry. They may never have been
// committed, but the library keeps them, and as a leader would send them to others. Entries after the
// snapshot stay: the leader's next append replaces those that conflict.
func (in *inbox) installed(index, term uint64) error {
	in.snapshot = index
	var own raft.Log
	switch err := in.log.checked().GetLog(index, &own); {
	case err == nil && own.Term == term:
		return nil
	case err != nil && !errors.Is(err, raft.ErrLogNotFound) && damage.In(err) == nil:
		return err
	}
	first, err := in.log.FirstIndex()
	if err != nil || first == 0 || first > index {
		return err
	}
	return in.log.DeleteRange(first, index)
}

// skipSnapshot takes out of an append what a snapshot covers, which is committed and so matches. The library
// would compare it with the log, and refuse every append (https://github.com/hashicorp/raft/issues/697).
func (in *inbox) skipSnapshot(r *raft.AppendEntriesRequest) {
	covered := in.snapshot
	if first, err := in.log.FirstIndex(); err == nil && first > 0 {
		covered = max(covered, first-1) // by the node's own snapshots
	}
	if r.PrevLogEntry <= covered {
		r.PrevLogEntry, r.PrevLogTerm = 0, 0
		r.Entries = slices.DeleteFunc(r.Entries, func(e *raft.Log) bool { return e.Index <= covered })
	}
}
