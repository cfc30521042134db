package wire

import "time"

// MTime returns a time as api.Entry has it: all of it, for files of 1970 too.
func MTime(t time.Time) (ms int64, rest uint32) {
	if t.IsZero() {
		return 0, 0
	}
	ms, rest = t.UnixMilli(), uint32(t.Nanosecond()%int(time.Millisecond))
	if rest > 0 || ms == 0 {
		rest++
	}
	return ms, rest
}
