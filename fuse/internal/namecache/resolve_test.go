package namecache

import (
	"context"
	"testing"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/internal/errs"
)

// masters answer with the version tag, or not at all if that is empty.
type masters struct {
	Source

	tag string
}

func answered(p, tag string) *client.Entry {
	e := entry(p, tag, time.Now().Add(time.Hour))
	e.Asked, e.Ticket = time.Now(), &block.Ticket{FileID: e.FileID}
	return e
}

func (m *masters) Stat(_ context.Context, p string, _ client.StatOptions) (*client.Entry, error) {
	if m.tag == "" {
		return nil, errs.Unavailable
	}
	return answered(p, m.tag), nil
}

func wantTag(t *testing.T, c *Cache, p, tag string) {
	t.Helper()
	if e, _, err := c.Resolve(t.Context(), p); err != nil || e.Tag != tag {
		t.Errorf("%s is %+v, want version %q: %v", p, e, tag, err)
	}
}

func TestOwnChangeDoesNotHideALaterOne(t *testing.T) {
	c := New(1<<20, &masters{tag: "theirs"}, nil)
	own := answered("/f", "own")
	c.Invalidate([]string{"/f"}, nil)
	c.Learn(own)
	wantTag(t, c, "/f", "theirs")
}

func TestInvalidationEndsAnOutage(t *testing.T) {
	m := &masters{}
	c := New(1<<20, m, nil)
	c.Put(answered("/f", "old"), time.Now())
	expired := answered("/expired", "old")
	expired.ValidUntil = time.Now()
	c.Put(expired, time.Now().Add(-time.Minute))
	wantTag(t, c, "/expired", "old")
	m.tag = "new"
	c.Invalidate([]string{"/f"}, nil)
	wantTag(t, c, "/f", "new")
}
