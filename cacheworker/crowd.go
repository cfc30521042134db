package cacheworker

import (
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/block"
	"millrace/tier"
)

const (
	// A file is shared when crowdHosts are reading it. The owner would send it to two of them anyway,
	// and two may meet by chance where one epoch ends and the next begins.
	crowdHosts = 3
	// A host is reading a file once it has got crowdBytes, more than a header, with no pause of crowdPause.
	crowdBytes, crowdPause = 1 << 20, 2 * time.Second
	// crowdFiles bounds the files that are watched.
	crowdFiles = 4096
)

// crowds finds the large files that several other hosts read from this worker at once, such as a model.
// It is safe for concurrent use.
type crowds struct {
	mu    sync.Mutex
	files *simplelru.LRU[block.FileID, *crowd]
}

type crowd struct {
	readers     [2 * crowdHosts]hostReads // further hosts are not counted
	sharedUntil time.Time
}

type hostReads struct {
	host  string
	bytes int64
	last  time.Time
}

func newCrowds() *crowds {
	files, _ := simplelru.NewLRU[block.FileID, *crowd](crowdFiles, nil) // fails only for a size below one
	return &crowds{files: files}
}

// isShared reports whether several hosts are reading a file, or were a moment ago.
func (c *crowds) isShared(id block.FileID, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, ok := c.files.Get(id)
	return ok && now.Before(f.sharedUntil)
}

// note counts n bytes that were sent to a host.
func (c *crowds) note(id block.FileID, host string, n int64, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, ok := c.files.Get(id)
	if !ok {
		f = &crowd{}
		c.files.Add(id, f)
	}
	var own *hostReads
	reading := 0
	for i := range f.readers {
		r := &f.readers[i]
		if now.Sub(r.last) >= crowdPause {
			*r = hostReads{}
		}
		if r.host == host || r.bytes == 0 && own == nil {
			own = r
		}
		if r.host != host && r.bytes >= crowdBytes {
			reading++
		}
	}
	if own != nil {
		*own = hostReads{host, own.bytes + n, now}
		if own.bytes >= crowdBytes {
			reading++
		}
	}
	if reading >= crowdHosts {
		f.sharedUntil = now.Add(tier.SharedFor) // the owner no longer sees the readers of hosts that copy it
	}
}
