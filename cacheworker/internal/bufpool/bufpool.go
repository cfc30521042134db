// Package bufpool recycles the buffers through which a worker moves the bytes of files.
package bufpool

import (
	"sync"

	"millrace/block"
)

// ChunkSize is how much is read at a time from a peer, or past the cache.
const ChunkSize = 4 * block.PageSize

// The pools. A buffer's content is undefined.
//
//nolint:gochecknoglobals // pools of memory carry no state
var (
	Pages  Pool[[block.PageSize]byte]
	Chunks Pool[[ChunkSize]byte]
)

// Pool is a typed sync.Pool. The zero value is ready to use.
type Pool[T any] struct{ pool sync.Pool }

// Get returns a recycled buffer or a new one.
func (p *Pool[T]) Get() *T {
	if b, ok := p.pool.Get().(*T); ok {
		return b
	}
	return new(T)
}

// Put recycles a buffer.
func (p *Pool[T]) Put(b *T) { p.pool.Put(b) }
