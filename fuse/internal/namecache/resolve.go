package namecache

import (
	"context"
	"errors"
	"time"

	"millrace/client"
	"millrace/fuse/internal/packtime"
	"millrace/internal/errs"
)

const (
	// MaxName is the longest name that the kernel takes in a directory, in bytes. Longer ones
	// cannot be reached through the mount.
	MaxName = 1024
	// knownTimeout is how long the masters are waited for if an expired answer would do.
	knownTimeout = 3 * time.Second
	// openGrace lets the OPEN that follows a LOOKUP rely on its answer, even if answers may
	// not be cached (freshness "always").
	openGrace = time.Second
)

// ValidName reports whether a name can be shown in a directory.
func ValidName(name string) bool {
	return name != "" && name != "." && name != ".." && len(name) <= MaxName
}

// IsTreeFile reports whether a write-back tree holds an entry that is no directory. No invalidation
// tells of its commits, so the cache knows no more than its name. e may be nil.
func IsTreeFile(e *client.Entry) bool { return e != nil && e.WriteBack && !e.Dir && e.Inode() != nil }

// Resolve returns what is at a path now, and when the masters were asked that. It is nil if nothing
// is there; a file has a valid ticket. While no master answers, an expired entry may serve.
func (c *Cache) Resolve(ctx context.Context, p string) (e *client.Entry, asked time.Time, err error) {
	now := time.Now()
	a, known := c.Get(p)
	usable := known && (a.Fresh(now) || now.Sub(a.Asked) < openGrace && !IsTreeFile(a.Entry)) && !c.Overtaken(p, &a)
	if usable && (a.Entry == nil || a.Entry.Dir || ticketValid(a.Entry, now)) {
		return a.Entry, a.Asked, nil
	}
	e, err = c.Confirm(ctx, p, now, a.Entry)
	switch kind := errs.KindOf(err); {
	case err == nil:
		return e, now, nil
	case kind == errs.NotFound:
		return nil, now, nil
	case ServesStale(kind, a.Entry):
		return a.Entry, a.Asked, nil
	default:
		return nil, now, err
	}
}

// Stat asks the masters and caches the answer, even that nothing is there.
func (c *Cache) Stat(ctx context.Context, path string, now time.Time, o client.StatOptions) (*client.Entry, error) {
	e, err := c.source.Stat(ctx, path, o)
	switch {
	case err == nil:
		c.Put(e, now)
	case errs.KindOf(err) == errs.NotFound:
		c.PutAbsent(path, now, client.NotFoundUntil(err))
	}
	return e, err
}

// Confirm is Stat for a path whose expired entry, if any, is known. If that entry could serve,
// the masters get only knownTimeout to answer, and after a timeout they are not asked for as
// long again, except about paths that they have invalidated meanwhile.
func (c *Cache) Confirm(ctx context.Context, path string, now time.Time, known *client.Entry) (*client.Entry, error) {
	o := client.StatOptions{WithTicket: true}
	if !ServesStale(errs.Unavailable, known) {
		return c.Stat(ctx, path, now, o)
	}
	until := c.epoch.Time(packtime.Moment(c.silentUntil.Load()))
	if now.Before(until) && !c.Outdated(path, known.Dir, until.Add(-2*knownTimeout)) {
		return nil, errs.E(errs.Unavailable, "stat", path, errors.New("the masters were silent a moment ago"))
	}
	bound, cancel := context.WithTimeout(ctx, knownTimeout)
	defer cancel()
	e, err := c.Stat(bound, path, now, o)
	if err != nil && ctx.Err() == nil && ServesStale(errs.KindOf(err), known) {
		c.silentUntil.Store(int64(c.epoch.Moment(time.Now().Add(knownTimeout))))
	}
	return e, err
}

// ServesStale reports whether an expired entry may be used after the masters failed to confirm
// it with an error of that kind. One that must not be cached never may.
func ServesStale(kind errs.Kind, e *client.Entry) bool {
	switch kind {
	case errs.Unavailable, errs.NotLeader, errs.Timeout, errs.Throttled:
	default:
		return false
	}
	return e != nil && !e.ValidUntil.IsZero() && (e.Dir || ticketValid(e, time.Now()))
}

// ticketValid reports whether the entry can be opened without a master.
func ticketValid(e *client.Entry, now time.Time) bool {
	return e.Ticket != nil && (e.Ticket.Expiry.IsZero() || now.Before(e.Ticket.Expiry))
}
