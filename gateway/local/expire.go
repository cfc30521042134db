package local

import (
	"context"
	"errors"
	"slices"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

// expirer is a Client whose cached metadata can be expired, as that from ClientOf.
type expirer interface {
	Expire(ctx context.Context, path string, o client.ExpireOptions) error
}

var _ expirer = sdk{}

// expire ends the lifetime of the cached metadata of a path. Above the caller's grants, it
// covers these alone.
func (t *task) expire() error {
	p, err := t.q.path.clean()
	if err != nil {
		return err
	}
	paths := []string{p}
	if refusal := t.who.Check(access.Read, p); refusal != nil {
		paths = slices.DeleteFunc(t.who.Roots(access.Read), func(root string) bool { return !nspath.Within(root, p) })
		if len(paths) == 0 {
			return refusal
		}
	}
	c, ok := t.c.s.deps.Client.(expirer)
	if !ok {
		return errs.E(errs.Unsupported, "expire", p, errors.New("the gateway's client cannot do that"))
	}
	for _, p := range paths {
		if err := c.Expire(t.wait(), p, client.ExpireOptions{Recursive: t.q.recursive}); err != nil {
			return err
		}
	}
	return t.done(nil)
}
