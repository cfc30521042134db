package consensus

import (
	"bytes"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"millrace/internal/must"
)

// voter starts a node's transport, which grants every vote and counts the requests.
func voter(t *testing.T, id string) (_ *raft.NetworkTransport, asked *atomic.Int32) {
	t.Helper()
	trans, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, raftTimeout, io.Discard)
	must.OK(t, err)
	asked, done := new(atomic.Int32), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case rpc := <-trans.Consumer():
				asked.Add(1)
				rpc.Respond(&raft.RequestVoteResponse{ID: []byte(id), Granted: true}, nil)
			case <-t.Context().Done():
				return
			}
		}
	}()
	t.Cleanup(func() {
		<-done
		trans.CloseStreams() // Close leaves idle connections to the garbage collector
		must.OK(t, trans.Close())
	})
	return trans, asked
}

// The library grants a vote again to whoever encodes as the candidate that got it.
func TestSuccessorAtAnAddressIsAnotherCandidate(t *testing.T) {
	t.Parallel()
	var trans transport
	if a, b := trans.EncodePeer("a", "host:1"), trans.EncodePeer("b", "host:1"); bytes.Equal(a, b) {
		t.Errorf("both are %q", a)
	}
}

func TestVotesCountOnlyForWhoGaveThem(t *testing.T) {
	t.Parallel()
	a, askedSelf := voter(t, "a")
	b, _ := voter(t, "b")
	foreign, askedForeign := voter(t, "c")
	trans := &transport{NetworkTransport: a, self: "a", locations: new(atomic.Pointer[Locations])}
	trans.locations.Store(&Locations{Members: map[string]string{"b": string(b.LocalAddr())}, Foreign: []string{string(foreign.LocalAddr())}})
	must.OK(t, trans.RequestVote("b", foreign.LocalAddr(), &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{}))
	for stored, want := range map[raft.ServerAddress]string{a.LocalAddr(): "this master's", b.LocalAddr(): "of master b", foreign.LocalAddr(): "another cluster"} {
		if err := trans.RequestVote("c", stored, &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the vote of c: %v, want an error with %q", err, want)
		}
	}
	if askedSelf.Load()+askedForeign.Load() > 0 {
		t.Errorf("it sent %d messages to itself, and %d to another cluster", askedSelf.Load(), askedForeign.Load())
	}
}
