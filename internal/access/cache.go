package access

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/internal/errs"
)

const (
	// Fresh is how long the masters' answer about a principal is cached.
	Fresh = 5 * time.Second
	// outage is how long it is used while the masters are down: the life of an access token.
	outage = 15 * time.Minute
	// renewTimeout bounds the wait for the masters when a cached answer can be used instead.
	renewTimeout = time.Second

	maxCached = 4096
)

// Cache holds the masters' answers by which a gateway or worker authorizes its callers,
// refusals included. It is safe for concurrent use.
type Cache[K comparable, V any] struct {
	ask func(context.Context, K) (V, error)

	mu      sync.Mutex
	answers *simplelru.LRU[K, answer[V]]
}

type answer[V any] struct {
	value        V
	err          error
	given, asked time.Time
}

// NewCache returns a cache of what ask says.
func NewCache[K comparable, V any](ask func(context.Context, K) (V, error)) *Cache[K, V] {
	answers, _ := simplelru.NewLRU[K, answer[V]](maxCached, nil) // fails for a size below one only
	return &Cache[K, V]{ask: ask, answers: answers}
}

// Get returns the answer about a key. While one caller renews it, the others use the old one.
func (c *Cache[K, V]) Get(ctx context.Context, key K) (V, error) {
	now := time.Now()
	c.mu.Lock()
	old, usable := c.answers.Get(key)
	usable = usable && now.Sub(old.given) < outage
	if usable && now.Sub(old.asked) < Fresh {
		c.mu.Unlock()
		return old.value, old.err
	}
	if usable {
		// Others wait for the masters too if the answer was not used lately: it may have been
		// revoked long ago.
		if now.Sub(old.asked) < 2*Fresh {
			old.asked = now
			c.answers.Add(key, old)
		}
		// A caller that cancels must not make the masters seem to be down.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), renewTimeout)
		defer cancel()
	}
	c.mu.Unlock()

	next := answer[V]{given: now, asked: now}
	next.value, next.err = c.ask(ctx, key)
	if kind := errs.KindOf(next.err); next.err != nil && kind != errs.Permission && kind != errs.NotFound {
		if !usable {
			return next.value, next.err
		}
		next, next.asked = old, now
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if other, ok := c.answers.Peek(key); !ok || !other.given.After(next.given) {
		c.answers.Add(key, next)
	}
	return next.value, next.err
}
