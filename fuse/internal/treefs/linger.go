package treefs

import (
	"syscall"
	"time"

	"millrace/internal/wait"
)

// A draft lingers if its last close has timed out: the mount keeps it open until it can be committed.

const lingerPoll = 200 * time.Millisecond

// linger takes over the open of the last writer. io is held.
func (t *FS) linger(n *node) {
	d := n.open.draft
	d.holders, d.lingers = 1, true
	t.nodes.hold(n)
	t.Req.FollowUp(func() {
		for wait.For(t.Req.Life, lingerPoll) == nil { // else End has the draft
			if d.Paused() == nil || n.isUnwanted(d) {
				n.io.Lock()
				t.stopLingering(n, d)
				n.io.Unlock()
				t.nodes.forget(n, 1)
				return
			}
		}
	})
}

// isUnwanted reports whether nobody can ever see the draft's bytes.
func (n *node) isUnwanted(d *draft) bool {
	n.io.Lock()
	defer n.io.Unlock()
	return d.lingers && n.open.count == 1 && n.isRemoved()
}

// stopLingering closes the draft once more. io is held.
func (t *FS) stopLingering(n *node, d *draft) {
	if d.lingers {
		d.lingers = false
		t.closeNode(n, true)
	}
}

// dropLingering lets O_TRUNC replace a draft whose bytes may be out of reach for good. io is held.
func (t *FS) dropLingering(n *node, flags uint32) {
	if n.open == nil || flags&syscall.O_TRUNC == 0 {
		return
	}
	if d := n.open.draft; d != nil && d.lingers && d.holders == 1 {
		if err := d.Ready(); err != nil {
			d.Fail(err)
		}
		t.stopLingering(n, d)
	}
}
