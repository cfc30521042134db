package client

import (
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"iter"
	"os"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/client/internal/shortcircuit"
	"millrace/internal/errs"
	"millrace/internal/gobseq"
	"millrace/internal/session"
	"millrace/internal/wait"
)

// Handover carries the session, the open files and the writers of a mount's client to another process of
// this host. It travels by encoding/gob, beside its Descriptors. Files and writers go by numbers, of which 0
// stands for nil. It is not safe for concurrent use.
//
// Between Suspend or Restore and Resume, neither client changes anything in the cluster, also when it is closed.
// So a process that fails before Resume leaves the Handover good for another.
type Handover struct {
	// Descriptors are the local files from which the open files are read.
	Descriptors []*os.File

	c     *Client
	state clientState
	saved []writerState

	numbers   map[any]int     // of what was added
	writers   map[int]*Writer // that were restored
	inherited []shortcircuit.Inherited
	orphans   []func(context.Context) // end what a crashed process has begun
}

type clientState struct {
	Session   session.Stamp
	Held      []uint64 // inodes and contents
	LockGroup uint64
	Files     []fileState
	Writers   iter.Seq[writerState] // gob skips it, and it follows the rest
}

type fileState struct {
	Entry      Entry
	Descriptor int
	Base       int64
}

// PrepareHandover returns when no writer has a request under way, and fails if one waits for the cluster.
// Until ctx ends it asks for savepoints, so that fewer bytes have to be carried.
func (c *Client) PrepareHandover(ctx context.Context) error {
	if c.crash.awaitFenced(ctx) != nil {
		return errs.Errorf(errs.Busy, "the recovery from a crash waits for the cluster")
	}
	var failed atomic.Pointer[error]
	c.writers.each(func(w *Writer) {
		if err := w.prepareHandover(ctx); err != nil {
			failed.Store(&err)
		}
	})
	return *cmp.Or(failed.Load(), new(error))
}

// Suspend closes a client that was not used since PrepareHandover, and ends nothing in the cluster. k may be nil.
func (c *Client) Suspend(k *Locker) *Handover {
	c.suspended.Store(true)
	_ = c.Close() // of connections that are needed no more
	h := &Handover{c: c, numbers: make(map[any]int)}
	h.state = clientState{Session: c.trees.session.Last(), Held: c.trees.open.list()}
	if k != nil {
		h.state.LockGroup = k.group
	}
	return h
}

// AddFile returns the number of an open file.
func (h *Handover) AddFile(f *File) int {
	local, base := f.local.Local()
	if local != nil && h.numbers[local] == 0 {
		h.Descriptors = append(h.Descriptors, local)
		h.numbers[local] = len(h.Descriptors)
	}
	s := fileState{*f.entry, h.numbers[local], base}
	s.Entry.Ticket = f.remote.Ticket()
	h.state.Files = append(h.state.Files, s)
	return len(h.state.Files)
}

// AddWriter returns the number of a writer, which is the same each time.
func (h *Handover) AddWriter(w *Writer) int {
	if w != nil && h.numbers[w] == 0 {
		h.saved = append(h.saved, w.save())
		h.numbers[w] = len(h.saved)
	}
	return h.numbers[w]
}

// Encode writes all but the Descriptors.
func (h *Handover) Encode(to *gob.Encoder) error {
	return errors.Join(to.Encode(&h.state), gobseq.Write(to, slices.Values(h.saved), 1))
}

// Restore reads a Handover into a client that has not been used, and into its Locker, which may be nil.
func (c *Client) Restore(from *gob.Decoder, descriptors []*os.File, k *Locker) (*Handover, error) {
	c.suspended.Store(true)
	h := &Handover{Descriptors: descriptors, c: c, writers: make(map[int]*Writer), inherited: make([]shortcircuit.Inherited, len(descriptors))}
	err := from.Decode(&h.state)
	gobseq.Read(from, &h.state.Writers, &err)
	if h.saved = slices.Collect(h.state.Writers); err != nil {
		return nil, err
	}
	h.continueSession(k)
	return h, nil
}

func (h *Handover) continueSession(k *Locker) {
	h.c.trees.session.Continue(h.state.Session)
	if k != nil {
		k.group = h.state.LockGroup
	}
	h.c.crash.recordSession(h.state.Session.Session, k)
}

// File opens the file of a number, without a master.
func (h *Handover) File(number int) *File {
	s := h.state.Files[number-1]
	f := h.c.newFile(&s.Entry)
	if i := s.Descriptor - 1; i >= 0 {
		f.local.Inherit(&h.inherited[i], h.Descriptors[i], s.Base)
	}
	return f
}

// Writer returns the writer of a number, which is the same each time. ctx is as in Client.OpenWriter,
// and awaited as in Trees.Empty.
func (h *Handover) Writer(ctx context.Context, number int, awaited func()) *Writer {
	if number != 0 && h.writers[number] == nil {
		h.writers[number] = h.saved[number-1].restore(ctx, h.c, awaited)
	}
	return h.writers[number]
}

// KeepAlive renews the session until ctx ends, for a process that takes long to Resume.
func (h *Handover) KeepAlive(ctx context.Context) {
	for r := (&api.RenewRequest{Session: h.state.Session.Session, Open: h.state.Held}); r.GetSession() != 0 && ctx.Err() == nil; {
		_ = h.c.masters.Call(ctx, "renew", "", func(ctx context.Context, cc *grpc.ClientConn) error { // it is tried again
			_, err := api.NewSessionServiceClient(cc).Renew(ctx, r)
			return err
		})
		_ = wait.For(ctx, session.RenewEvery) // the loop tells
	}
}

// Resume has the client continue, when all files and writers have been restored. It renews their leases at once,
// or they would expire in a series of short-lived processes.
func (h *Handover) Resume() {
	c := h.c
	c.suspended.Store(false)
	c.tasks.start(c.trees.renewIfUsed, c.writers.keep)
	if h.orphans != nil {
		c.tasks.start(h.endOrphans)
	}
}
