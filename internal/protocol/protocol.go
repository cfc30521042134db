// Package protocol has the number that all processes of a cluster must share, and the error for a peer
// that has another. gRPC (internal/rpcconn), the data plane (blockio), Raft's connections and the
// handover of a mount each check it before anything else.
package protocol

import (
	"fmt"

	"millrace/internal/errs"
)

// Number rises with every change after which a process could misunderstand one of an earlier build: a
// call, a field, a Raft command or a meaning that the other side needs. Builds with the same number
// can replace each other one process at a time.
const Number = 8

// Unnumbered is the protocol of release d706dbc8 and of those before it, which send no number.
const Unnumbered = 1

const step = "stop all processes of the cluster, install the newer version on every host, build Go programs again, and start them"

// Version is this program's, for messages. The command sets it before it does anything else.
var Version string //nolint:gochecknoglobals // it describes the process

// Peer is what one side of a connection speaks.
type Peer struct {
	Number  int
	Version string // empty if it is not known
}

// Own returns what this process speaks.
func Own() Peer { return Peer{Number, Version} }

// String is for a sentence, after "speaks".
func (p Peer) String() string {
	switch {
	case p.Version != "":
		return fmt.Sprintf("protocol %d (version %s)", p.Number, p.Version)
	case p.Number == Unnumbered:
		return fmt.Sprintf("protocol %d (release d706dbc8 or earlier)", p.Number)
	default:
		return fmt.Sprintf("protocol %d", p.Number)
	}
}

// Check returns an errs.Incompatible unless both sides have the same number. Its text is the same on both.
func Check(caller, server Peer) error {
	if caller.Number == server.Number {
		return nil
	}
	// The step is no hint, since a caller of another protocol may get only the text.
	return errs.Errorf(errs.Incompatible, "the caller speaks %v, and the server %v: %s", caller, server, step)
}
