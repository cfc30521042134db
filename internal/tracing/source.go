package tracing

import (
	"strings"
	"sync/atomic"
)

// Sources is a set of places that bytes came from.
type Sources uint32

// The sources. The values of the first three are part of the data plane's protocol.
const (
	Cache       Sources = 1 << iota // the cache of the worker that was asked
	Peer                            // another worker, through the one that was asked
	UnderStore                      // the reader waited for the under-store
	Worker                          // a worker that does not say more
	LocalFile                       // a cached file on this host, without a request to a worker
	Buffer                          // what the mount read when the file was opened
	Passthrough                     // the kernel reads a cached file by itself
)

// String returns the names of the sources, separated by commas.
func (s Sources) String() string {
	var names []string
	for bit, name := range [...]string{"cache", "peer", "under-store", "worker", "local-file", "buffer", "passthrough"} {
		if s&(1<<bit) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ",")
}

// Origin collects the sources of some bytes. It is safe for concurrent use.
type Origin struct {
	sources atomic.Uint32
	worker  atomic.Pointer[string]
}

// Add notes further sources.
func (o *Origin) Add(s Sources) { o.sources.Or(uint32(s)) }
