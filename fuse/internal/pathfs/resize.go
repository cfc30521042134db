package pathfs

import "time"

// Linux marks a node's new attributes as valid before it stores their size, and fstat and read take
// no lock. So while one thread takes in the size of a new version, another could use the old size
// with the new bytes. The answers that may change the size of an open file therefore have no
// timeout: the other thread then asks for itself.

// resizeTime is for how long after the first such answer the kernel may still lack the size. It
// does not tell when it has taken an answer in.
const resizeTime = 250 * time.Millisecond

// The values of node.resizing that are not the moment at which it ends.
const (
	notResizing  = 0
	resizeUnsent = -1
)

// attrTimeout returns for how long the kernel may cache attributes of a node that are valid for so long.
func (t *table) attrTimeout(n *node, valid time.Duration) time.Duration {
	until := n.resizing.Load()
	if until == notResizing {
		return valid
	}
	switch now := int64(t.epoch.Moment(time.Now())); {
	case until == resizeUnsent:
		n.resizing.CompareAndSwap(until, now+int64(resizeTime))
	case now >= until && n.resizing.CompareAndSwap(until, notResizing):
		return valid
	}
	return 0
}
