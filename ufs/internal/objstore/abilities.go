package objstore

import (
	"strings"

	"millrace/ufs"
)

// Request is a kind of request that changes a bucket.
type Request uint8

// The kinds of requests.
const (
	Puts Request = iota
	Uploads
	Copies
	Deletes
)

// Condition ties a request to one version of an object. The zero value ties it to none.
type Condition struct {
	Absent bool   // there is no such object
	Tag    string // or it has this strong tag
}

// Support is what a server does with a condition.
type Support uint8

// The kinds of support.
const (
	Ignored Support = iota // or not known: it is sent, and a HEAD checks it too
	Honored                // it is sent
	Refused                // a HEAD checks it
)

// Condition returns the one that asks for the version tag, if it can be sent.
func (s Support) Condition(tag string) Condition {
	if s == Refused || strings.HasPrefix(tag, tagTime) {
		return Condition{}
	}
	return Condition{Absent: tag == ufs.Absent, Tag: tag}
}

// Abilities are what a server does with one kind of request. The zero value trusts it
// with nothing.
type Abilities struct {
	Absent Support // If-None-Match
	Match  Support // If-Match
	Source Support // If-Match on the source of a copy

	Revives    bool // If-Match holds for an object that does not exist
	NoPartCopy bool // it cannot copy into a part
	MayNotCopy bool // a copy that is errs.Unsupported may succeed by reading and writing
	// Names refuses a path that the server would store under another key. It may be nil.
	Names interface{ CheckName(path string) error }
}

// On returns what the server does with the condition that the object is the version tag.
func (a Abilities) On(tag string) Support {
	switch {
	case tag == ufs.Absent:
		return a.Absent
	case a.Revives:
		return Ignored
	default:
		return a.Match
	}
}

// Guards reports whether both conditions on the object that is written are honored.
func (a Abilities) Guards() bool { return a.Absent == Honored && a.Match == Honored }

// GuardsCopies reports whether that on the source is too.
func (a Abilities) GuardsCopies() bool { return a.Guards() && a.Source == Honored }

// GuardsPartCopies needs no condition on the source, which is compared before the completion.
func (a Abilities) GuardsPartCopies() bool { return a.Guards() && !a.NoPartCopy }

func (a Abilities) takes(path string) error {
	if a.Names == nil {
		return nil
	}
	return a.Names.CheckName(path)
}

// Exact returns the abilities of a server that honors every condition.
func Exact() Abilities { return Abilities{Absent: Honored, Match: Honored, Source: Honored} }
