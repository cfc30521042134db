package client

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/client/internal/route"
	"millrace/client/internal/shortcircuit"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/retry"
	"millrace/internal/tracing"
)

// File reads one version of a file. It is safe for concurrent use.
type File struct {
	c      *Client
	entry  *Entry
	local  shortcircuit.File // reads from cached files of this host
	remote route.Reader      // reads from the workers
	usage  usage
	closed atomic.Bool
}

var (
	_ io.ReaderAt = (*File)(nil)
	_ io.Closer   = (*File)(nil)
)

// Open opens the current version of a file. Within the validity of an earlier
// answer about it no master is asked.
func (c *Client) Open(ctx context.Context, p string) (*File, error) {
	p, err := clean("open", p)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	e := c.entries.get(p, now)
	if e == nil || e.Ticket.ExpiredAt(now) || e.Restricted && access.AccountIn(ctx) != nil {
		if e, err = c.Stat(ctx, p, StatOptions{WithTicket: true}); err != nil {
			return nil, err
		}
		c.entries.put(e)
	}
	return c.OpenEntry(ctx, e)
}

// OpenEntry opens the version of a file that e describes. It asks no master
// if e has a ticket that is valid; if it has none, and the file has another
// version by now, it is errs.Stale.
func (c *Client) OpenEntry(ctx context.Context, e *Entry) (*File, error) {
	if e.Dir {
		return nil, errs.E(errs.IsDir, "open", e.Path, nil)
	}
	if err := e.CheckBytes(); err != nil {
		return nil, err
	}
	if c.tasks.closed.Load() {
		return nil, errs.E(errs.Invalid, "open", e.Path, fs.ErrClosed)
	}
	if e.Ticket == nil || route.Expired(e.Ticket, time.Now()) || e.Inode() == nil && c.entries.stale.Contains(e.Path) {
		fresh, err := c.Stat(ctx, e.Path, StatOptions{WithTicket: true})
		switch {
		case err != nil:
			return nil, err
		case fresh.FileID != e.FileID:
			return nil, errs.E(errs.Stale, "open", e.Path, nil)
		case fresh.Ticket == nil:
			return nil, errs.Wrap(access.ErrUnreadable, "open", e.Path)
		}
		e = fresh
	}
	return c.newFile(e), nil
}

func (c *Client) newFile(e *Entry) *File {
	f := &File{c: c, entry: e, usage: usage{to: c.ahead, entry: e}}
	c.trees.hold(e, 1)
	f.remote.Init(c.router, e.version())
	f.local.Init(c.local, &f.remote)
	return f
}

func (e *Entry) version() route.Version {
	return route.Version{Path: e.Path, ID: e.FileID, Size: e.Size, Ticket: e.Ticket, Spread: e.Spread}
}

// currentVersion asks the masters which version a path has, for a new ticket.
func (c *Client) currentVersion(ctx context.Context, p string) (route.Version, error) {
	e, err := c.Stat(ctx, p, StatOptions{WithTicket: true})
	if err != nil {
		return route.Version{}, err
	}
	return e.version(), nil
}

// Size returns the length of the file in bytes.
func (f *File) Size() int64 { return f.entry.Size }

// Entry returns what was opened.
func (f *File) Entry() *Entry { return f.entry }

// Close makes later reads fail; those under way end as if it were open.
func (f *File) Close() error {
	if f.closed.Swap(true) {
		return errs.E(errs.Invalid, "close", f.entry.Path, fs.ErrClosed)
	}
	f.usage.close()
	f.local.Close()
	f.c.trees.hold(f.entry, -1)
	return nil
}

// Prefetch has the workers that own the file cache it, without sending it here. It returns when they have
// fetched it. What does not fit is no error, as it would be for a load job.
func (f *File) Prefetch(ctx context.Context) error {
	defer f.local.AfterPrefetch()
	return errs.Wrap(f.remote.Fetch(ctx), "prefetch", f.entry.Path)
}

// ReadAt is ReadAtContext without a context; Config.ReadRetryFor bounds it.
func (f *File) ReadAt(p []byte, off int64) (int, error) {
	return f.ReadAtContext(context.Background(), p, off)
}

// ReadAtContext fills p with the bytes at off, as io.ReaderAt says: it is
// short only with an error, which is io.EOF at the file's end. While no worker
// can serve, it tries again until ctx ends or Config.ReadRetryFor has passed.
// errs.Stale means that this version cannot be read any more.
func (f *File) ReadAtContext(ctx context.Context, p []byte, off int64) (int, error) {
	n, _, err := f.read(ctx, p, off, false)
	return n, err
}

// ReadOrLend is ReadAtContext that need not copy bytes which lie in a file of
// this host. If l is nil, they are in p. Else p was not filled: the n bytes are
// in the file that l names, to be spliced or sent from there, and the caller
// releases l when they have arrived. n and err are as ReadAtContext has them, and
// with a loan err is nil or io.EOF.
//
// Short reads are always copied, since that costs less, and so are those of
// more than a few MiB that no local file has whole. A caller that cannot use a loan,
// or gets fewer than n bytes from it, calls ReadAtContext for the rest: that finds
// them elsewhere if the local disk fails.
func (f *File) ReadOrLend(ctx context.Context, p []byte, off int64) (n int, l *Loan, err error) {
	return f.read(ctx, p, off, true)
}

// read answers all reads. Bytes that it may lend are left where they are.
func (f *File) read(ctx context.Context, p []byte, off int64, lend bool) (n int, l *Loan, err error) {
	switch {
	case f.closed.Load():
		return 0, nil, errs.E(errs.Invalid, "read", f.entry.Path, fs.ErrClosed)
	case off < 0:
		return 0, nil, errs.E(errs.Invalid, "read", f.entry.Path, fmt.Errorf("offset %d is negative", off))
	case len(p) == 0:
		return 0, nil, nil
	case off >= f.entry.Size:
		return 0, nil, io.EOF
	}
	var atEnd error
	if left := f.entry.Size - off; int64(len(p)) > left {
		p, atEnd = p[:left], io.EOF
	}
	if data := f.c.written.get(f.entry); data != nil {
		f.c.written.served.Add(int64(len(p)))
		return copy(p, data[off:]), nil, atEnd
	}
	if from, at, ok := f.local.Read(p, off, lend); ok {
		if from != nil {
			l = &Loan{from: from, off: at}
		}
		tracing.From(ctx).Note(tracing.LocalFile)
		f.usage.read(off, len(p), 0)
		return len(p), l, atEnd
	}
	began := time.Now()
	err = retry.WhileHard(ctx, f.entry.Path, func() (err error) {
		n, l, err = f.readPieces(ctx, time.Now().Add(f.c.cfg.ReadRetryFor.Std()), p, off, lend)
		return err
	})
	if err == nil {
		f.usage.read(off, n, time.Since(began))
		f.local.AfterRemoteRead(n)
		return n, l, atEnd
	}
	kind := errs.KindOf(err)
	switch {
	case ctx.Err() != nil:
		kind = errs.KindOf(ctx.Err())
	case kind == errs.NotFound:
		kind = errs.Stale // it was there when it was opened
	}
	if kind == errs.Stale {
		f.c.entries.markStale(f.entry.Path)
		return n, nil, errs.E(kind, "read", f.entry.Path, err).WithHint("it has changed or was deleted since it was opened: open it again")
	}
	return n, nil, errs.E(kind, "read", f.entry.Path, err)
}

// readPieces fills p from as many workers as own it, trying again until the
// time is over. It returns how many bytes from the front are filled. What is
// one piece may be lent.
func (f *File) readPieces(ctx context.Context, until time.Time, p []byte, off int64, lend bool) (n int, l *Loan, err error) {
	g := f.entry.geometry()
	whole := block.Extent{Offset: off, Length: int64(len(p))}
	if first := nextPiece(g, whole); first == whole {
		if l, err = f.readPiece(ctx, until, p, off, lend); err != nil {
			return 0, nil, err
		}
		return len(p), l, nil
	}
	type part struct {
		e   block.Extent
		err error
	}
	var parts []*part
	var group errgroup.Group
	group.SetLimit(f.c.cfg.ReadParallel)
	for rest := whole; !rest.IsEmpty(); {
		one := &part{e: nextPiece(g, rest)}
		parts = append(parts, one)
		rest = block.Extent{Offset: one.e.End(), Length: rest.End() - one.e.End()}
		group.Go(func() error {
			start := one.e.Offset - off
			_, one.err = f.readPiece(ctx, until, p[start:start+one.e.Length], one.e.Offset, false)
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return 0, nil, err
	}
	for _, one := range parts {
		if one.err != nil {
			return n, nil, one.err
		}
		n += int(one.e.Length)
	}
	return n, nil, nil
}

// readPiece fills p with bytes of one block, or lends the partial file that has them.
func (f *File) readPiece(ctx context.Context, until time.Time, p []byte, off int64, lend bool) (*Loan, error) {
	piece := route.Piece{Block: uint32(f.entry.geometry().BlockOf(off)), Offset: off, Buf: p}
	partial := f.local.Partial(len(p))
	if partial == nil {
		return nil, f.remote.ReadPiece(ctx, until, &piece)
	}
	piece.Worker, piece.Mark = partial.Source()
	err := f.remote.ReadPiece(ctx, until, &piece)
	if err == nil && piece.InPlace && lend {
		base, _ := partial.Extent()
		return &Loan{from: partial, off: base + off}, nil
	}
	defer partial.Close()
	if err != nil || !piece.InPlace || partial.Read(p, off) {
		return nil, err
	}
	piece.Worker, piece.InPlace = "", false // the disk is failing, which the worker will find out
	return nil, f.remote.ReadPiece(ctx, until, &piece)
}

// nextPiece cuts the first piece off e: within one block, not too long, and
// ending at a page's end, so that whole pages can be checked.
func nextPiece(g block.Geometry, e block.Extent) block.Extent {
	end := min(e.End(), g.Block(g.BlockOf(e.Offset)).End())
	if e.Offset+route.PieceSize < end {
		end = (e.Offset + route.PieceSize) / block.PageSize * block.PageSize
	}
	return block.Extent{Offset: e.Offset, Length: end - e.Offset}
}

func (e *Entry) geometry() block.Geometry {
	return block.Geometry{Length: e.Size, BlockSize: e.BlockSize}
}
