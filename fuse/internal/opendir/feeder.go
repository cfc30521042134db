package opendir

import (
	"context"
	"time"

	"millrace/client"
)

// Listed is one entry of a listing.
type Listed struct {
	Entry    *client.Entry
	Asked    time.Time
	Name     string // in a tree
	DraftIno uint64 // the inode number of a file that is being written, whose entry has only its path

	bare *bareEntry // in place of all that
}

// chunk is a piece of a listing; the last one has an error or is the end.
type chunk struct {
	entries []Listed
	err     error
	end     bool
}

// Feeder cuts a listing into chunks.
type Feeder struct {
	ctx  context.Context //nolint:containedctx // lives as long as the one listing
	ch   chan<- chunk
	part []Listed
}

// Add feeds an entry; false ends the listing.
func (t *Feeder) Add(l Listed) bool {
	t.part = append(t.part, l)
	return len(t.part) < ChunkSize || t.send(chunk{})
}

// AddPage feeds entries that the reader gets at once; false ends the listing.
func (t *Feeder) AddPage(page []Listed) bool {
	t.part = append(t.part, page...)
	return t.send(chunk{})
}

// send hands over what was added, and c with it.
func (t *Feeder) send(c chunk) bool {
	c.entries, t.part = t.part, nil
	select {
	case t.ch <- c:
		return true
	case <-t.ctx.Done():
		return false
	}
}
