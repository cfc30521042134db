package copyjob

import (
	"cmp"
	"errors"
)

// maxCatchUps bounds those of one run.
const maxCatchUps = 3

var errChurn = errors.New("its files are removed or renamed faster than they are copied")

// catchUps are repetitions of the first pass for the names that the target lacks. What has vanished
// between its listing and its copy may have another name now, or a successor, as a checkpoint has.
type catchUps struct {
	running bool
	count   int
	dirs    int64 // that have vanished
	seen    int64 // the files and directories that had vanished when the last one began
}

// CatchUp is for when all files of List have been copied, or have failed. It reports whether List
// has further files now.
func (c *Copy) CatchUp(to Accounts) (more bool) {
	u, vanished := &c.catchUp, to.Gone()+c.catchUp.dirs
	switch u.running = false; {
	case !c.planned || vanished == u.seen || to.Failed():
	case u.count == maxCatchUps:
		c.incomplete = cmp.Or(c.incomplete, errChurn)
	default:
		u.running, u.count, u.seen, c.missed = true, u.count+1, vanished, nil
	}
	return u.running
}
