package s3fs

import (
	"context"
	"net/http"
	"time"

	"millrace/internal/errs"
	"millrace/ufs/internal/objstore"
)

// sourcePrefix begins the conditions on the source of a copy.
const sourcePrefix = copySourceHeader + "-"

// headerOf returns the header of a condition, whose name begins with prefix.
func headerOf(prefix string, c objstore.Condition) http.Header {
	switch {
	case c.Absent:
		return http.Header{prefix + "If-None-Match": {"*"}}
	case c.Tag != "":
		return http.Header{prefix + "If-Match": {`"` + c.Tag + `"`}}
	default:
		return nil
	}
}

// abilities are what a server does with one kind of request.
type abilities struct {
	objstore.Abilities

	checksum checksum
	vendor   vendor
	marks    bool // an upload may have a part that its object does not; see sweep.go
	encrypts bool // an object is encrypted although its writer did not ask for it

	hidesTags  bool   // the credentials may not read tags
	defaultACL string // the grants of a new object; empty unless ACLs are to be kept
}

// Abilities implements objstore.Bucket.
func (b *bucket) Abilities(ctx context.Context, r objstore.Request) (objstore.Abilities, error) {
	can, err := b.probes[r].get(ctx)
	if can.Names = can.vendor; r == objstore.Puts && err == nil {
		b.checksum.Store(uint32(can.checksum))
	}
	return can.Abilities, err
}

// probePause is how long a probe that the server refused is not repeated.
const probePause = time.Minute

// lazyProbe caches the result of a probe, which runs when it is first needed.
type lazyProbe struct {
	probe func(context.Context) (abilities, error)

	turn   chan struct{} // a cancelable lock for the fields below
	can    abilities
	known  bool
	err    error     // of the last probe
	failed time.Time // when that ended
}

func newLazyProbe(probe func(context.Context) (abilities, error)) *lazyProbe {
	return &lazyProbe{probe: probe, turn: make(chan struct{}, 1)}
}

// get returns the abilities. If the server refuses the probe, there are none: credentials
// may be good for some prefixes only, and the request itself will tell.
func (f *lazyProbe) get(ctx context.Context) (abilities, error) {
	asked := time.Now()
	select {
	case f.turn <- struct{}{}:
		defer func() { <-f.turn }()
	case <-ctx.Done():
		return abilities{}, ctx.Err()
	}
	// Those who waited for a probe share its failure.
	if !f.known && f.failed.Before(asked) && (!isRefusal(f.err) || asked.Sub(f.failed) > probePause) {
		can, err := f.probe(ctx)
		switch {
		case err == nil:
			f.can, f.known, f.err = can, true, nil
		case ctx.Err() != nil:
			return abilities{}, ctx.Err()
		default:
			f.err, f.failed = err, time.Now()
		}
	}
	if isRefusal(f.err) {
		return abilities{}, nil
	}
	return f.can, f.err
}

// isRefusal reports whether err is the answer of a healthy server.
func isRefusal(err error) bool {
	switch errs.KindOf(err) {
	case errs.Unknown, errs.Unavailable, errs.Throttled, errs.Timeout, errs.Canceled:
		return false
	default:
		return true
	}
}
