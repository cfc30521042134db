package testmode

import (
	"time"
	"unsafe"
)

// SetBack is a time of this process as it is after the wall clock was set back
// by so many seconds: the monotonic reading, which a time has besides, goes on.
// No public function makes one. A time's first word has the seconds, since 1885,
// above 30 bits of nanoseconds.
func SetBack(t time.Time, seconds uint64) time.Time {
	*(*uint64)(unsafe.Pointer(&t)) -= seconds << 30
	return t
}
