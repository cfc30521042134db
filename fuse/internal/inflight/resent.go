package inflight

import (
	"strings"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
)

// Crash is what is known of the requests that a crashed process has read. It may have carried them out.
type Crash struct {
	Opened map[uint64]uint64 // the handles that they have yielded, by request
	// DropName has the kernel forget a name, when it can.
	DropName func(dir uint64, name string)
}

func (s *Calls) mayBeDone(unique uint64) bool { return unique&kernel.Resent != 0 && s.Crash != nil }

// reopen closes the file that a request may have opened before.
func (w wrapper) reopen(in *gofuse.InHeader) {
	if w.mayBeDone(in.Unique) {
		w.Release(nil, &gofuse.ReleaseIn{InHeader: *in, Fh: w.Crash.Opened[in.Unique&^kernel.Resent]})
	}
}

// doubt is for a name that a request may have changed, although it is going to fail.
func (w wrapper) doubt(in *gofuse.InHeader, dir uint64, name string) {
	if w.mayBeDone(in.Unique) {
		w.Crash.DropName(dir, strings.Clone(name))
	}
}
