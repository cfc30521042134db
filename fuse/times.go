package fuse

import (
	"math"
	"time"
)

// stamp is when something was changed, as the ns since 1970, which is a time as
// any other.
type stamp int64

// noStamp is the stamp of what has no time: a directory of an object store that
// was never changed through the cluster.
const noStamp stamp = math.MinInt64

// timeless is shown for what has no time, so that it is the same on every host and
// after every mount. Two days after the first that a ZIP archive can hold: wherever
// the reader lives, it can.
const timeless stamp = 315_619_200 * stamp(time.Second) // 1980-01-02 00:00 UTC

// What a stamp can say: the years 1678 to 2262. Other times are the nearest one.
const (
	firstStamp = noStamp + 1
	lastStamp  = stamp(math.MaxInt64)
)

// stampOf returns the stamp of a time; the zero time is none.
func stampOf(t time.Time) stamp {
	const most = math.MaxInt64/int64(time.Second) - 1
	switch s := t.Unix(); {
	case t.IsZero():
		return noStamp
	case s < -most:
		return firstStamp
	case s > most:
		return lastStamp
	default:
		return stamp(t.UnixNano())
	}
}

// time is the reverse of stampOf.
func (s stamp) time() time.Time {
	if s == noStamp {
		return time.Time{}
	}
	return time.Unix(0, int64(s))
}

// shown returns what programs see.
func (s stamp) shown() time.Time {
	if s == noStamp {
		s = timeless
	}
	return s.time()
}
