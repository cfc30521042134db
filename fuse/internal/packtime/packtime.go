// Package packtime stores times in eight bytes, for the tables that have an entry for each of
// millions of names. Both forms are ordered as integers, and keep the zero time.
package packtime

import (
	"math"
	"time"
)

// Stamp is a wall-clock time, in ns since 1970.
type Stamp int64

// NoStamp is the zero time. A directory of an object store has it until it is changed through
// the cluster.
const NoStamp Stamp = math.MinInt64

// StampOf returns the stamp of t. Times outside of the years 1678 to 2262 are clamped.
func StampOf(t time.Time) Stamp {
	const most = math.MaxInt64/int64(time.Second) - 1
	switch s := t.Unix(); {
	case t.IsZero():
		return NoStamp
	case s < -most:
		return NoStamp + 1
	case s > most:
		return math.MaxInt64
	default:
		return Stamp(t.UnixNano())
	}
}

// Time is the reverse of StampOf.
func (s Stamp) Time() time.Time {
	if s == NoStamp {
		return time.Time{}
	}
	return time.Unix(0, int64(s))
}

// Moment is a monotonic time, in ns since an Epoch.
type Moment int64

const noMoment Moment = math.MinInt64

// Epoch is the time from which moments are counted.
type Epoch struct{ zero time.Time }

// NewEpoch returns an epoch that begins now.
func NewEpoch() Epoch { return Epoch{time.Now()} }

// Moment returns the moment of t.
func (e Epoch) Moment(t time.Time) Moment {
	if t.IsZero() {
		return noMoment
	}
	return Moment(t.Sub(e.zero))
}

// Time is the reverse of Moment. The result has a monotonic reading.
func (e Epoch) Time(m Moment) time.Time {
	if m == noMoment {
		return time.Time{}
	}
	return e.zero.Add(time.Duration(m))
}
