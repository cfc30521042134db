package tier

import (
	"context"
	"iter"
	"os"
	"time"

	"millrace/block"
	"millrace/internal/vfs"
)

// A file may expire late by a part of its age, one of expirySlack, and by
// maxExpirySlack at most: each check of a zone stats all its files.
const (
	expirySlack    = 16
	maxExpirySlack = time.Hour
)

// Expired yields the files that have reached the age of their rule at now, in order of
// their paths: those to be refreshed, or else those to be freed. The caller drops or
// renews them; what it leaves comes again after a pause. It is cheap while nothing is
// due.
//
// The age of a file is that of the last change of its backing file. So it costs neither
// memory nor a record, and is known of what was cached before there was a rule.
func (s *Store) Expired(ctx context.Context, now time.Time, refresh bool) iter.Seq[File] {
	return func(yield func(File) bool) {
		b := s.rules.now()
		if b == nil {
			return
		}
		for _, t := range b.Set.All() {
			z := b.zones[t]
			if z.Expire == 0 || z.Refresh != refresh || now.UnixNano() < z.nextExpiry.Load() {
				continue
			}
			// A directory that comes back may bring older files.
			next := min(z.Expire, expirySlack*maxExpirySlack)
			for p := range s.partsOf(b, z) {
				if ctx.Err() != nil || s.rules.now() != b {
					return
				}
				written, known := s.writtenAt(p)
				left := z.Expire - now.Sub(written)
				if next = min(next, left); known && left <= 0 && !yield(p.asFile()) {
					return
				}
			}
			z.nextExpiry.Store(now.Add(max(next, min(z.Expire/expirySlack, maxExpirySlack))).UnixNano())
		}
	}
}

// writtenAt returns when the backing file of p, which was in the path index, last
// changed.
func (s *Store) writtenAt(p *part) (at time.Time, known bool) {
	d := s.dirOf(p)
	fi, err := d.fs.Stat(d.partName(p.id))
	if err != nil {
		return time.Time{}, false // it has gone or moved
	}
	return fi.ModTime(), true
}

// Renew resets the age of a cached file.
func (s *Store) Renew(id block.FileID, now time.Time) {
	if p := s.lookup(id); p != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.has(partIndexed) {
			s.dirOf(p).date(p, now)
		}
	}
}

// date sets the time of the last change of p's backing file. p.mu is held.
func (d *dir) date(p *part, at time.Time) {
	f, err := d.openPart(p)
	if err == nil {
		if _, onDisk := vfs.OSFile(f.File); onDisk {
			err = os.Chtimes(d.partName(p.id), time.Time{}, at)
		}
	}
	if err != nil {
		d.ioError("set the age of a file", err)
	}
}
