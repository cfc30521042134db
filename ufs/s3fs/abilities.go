package s3fs

import (
	"context"
	"net/http"
	"strings"
	"time"

	"millrace/internal/errs"
	"millrace/ufs"
)

// support is what a server does with a condition.
type support uint8

const (
	ignored support = iota // or not known: it is sent, and a HEAD checks it too
	honored                // it is sent
	refused                // a HEAD checks it
)

// sourcePrefix begins the conditions on the source of a copy.
const sourcePrefix = copySourceHeader + "-"

// condition returns the header that asks for the version tag, if it can be sent.
func (s support) condition(prefix, tag string) http.Header {
	switch {
	case s == refused || strings.HasPrefix(tag, tagTime):
		return nil
	case tag == ufs.Absent:
		return http.Header{prefix + "If-None-Match": {"*"}}
	default:
		return http.Header{prefix + "If-Match": {`"` + tag + `"`}}
	}
}

// abilities are what a server does with one kind of request. The zero value trusts it
// with nothing.
type abilities struct {
	absent   support // If-None-Match
	match    support // If-Match
	source   support // If-Match on the source of a copy
	checksum checksum
	vendor   vendor

	revives    bool // If-Match holds for an object that does not exist
	noPartCopy bool // there is no UploadPartCopy
	marks      bool // an upload may have a part that its object does not; see sweep.go
	encrypts   bool // an object is encrypted although its writer did not ask for it
}

// on returns what the server does with the condition that the object is the version tag.
func (a abilities) on(tag string) support {
	switch {
	case tag == ufs.Absent:
		return a.absent
	case a.revives:
		return ignored
	default:
		return a.match
	}
}

func (a abilities) guards() bool       { return a.absent == honored && a.match == honored }
func (a abilities) guardsCopies() bool { return a.guards() && a.source == honored }

// guardsPartCopies needs no condition on the source, which is compared before the completion.
func (a abilities) guardsPartCopies() bool { return a.guards() && !a.noPartCopy }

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
