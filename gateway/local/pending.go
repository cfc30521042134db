package local

import (
	"cmp"
	"context"
	"errors"
	"strconv"

	"millrace/client"
	"millrace/gateway/document"
	"millrace/internal/access"
	"millrace/internal/errs"
)

var _ document.PendingClient = sdk{}

// onPending makes the handler of an op about the pending changes at a path, for which the caller
// needs a level of rights. What do returns is the answer.
func onPending(level access.Level, do func(t *task, c document.PendingClient, p string) (any, error)) func(*task) error {
	return func(t *task) error {
		p, err := t.q.path.clean()
		if err == nil && level == access.Write {
			err = t.authorize(access.Change{Path: p})
		} else if err == nil {
			err = t.who.Check(level, p)
		}
		if err != nil {
			return err
		}
		c, ok := t.c.s.deps.Client.(document.PendingClient)
		if !ok {
			return errs.E(errs.Unsupported, t.q.op, p, errors.New("the gateway's client cannot do that"))
		}
		answer, err := do(t, c, p)
		if err == nil {
			t.c.a.json, err = appendJSON(t.c.a.json, answer)
		}
		return err
	}
}

// flushAnswer is one step of a flush.
type flushAnswer struct {
	document.Flush

	Mark    uint64 `json:"mark,omitempty,string"`
	Message string `json:"message,omitempty"`
}

// flush answers with the first progress, so that a client can tell a long wait from a dead gateway.
func (t *task) flush(c document.PendingClient, p string) (any, error) {
	mark, err := strconv.ParseUint(cmp.Or(t.q.mark, "0"), 10, 64)
	if err != nil {
		return nil, errs.E(errs.Invalid, "flush", p, errors.New("mark must be that of the answer before"))
	}
	ctx, cancel := context.WithCancel(t.asCaller())
	defer cancel()
	var waiting *client.FlushProgress
	err = c.Flush(ctx, p, client.FlushOptions{Mark: mark, Progress: func(left client.FlushProgress) {
		waiting = &left
		cancel()
	}})
	answer := flushAnswer{Flush: document.FlushOf(p, client.FlushProgress{}, err)}
	switch {
	case len(answer.Failed) > 0:
		answer.Message = err.Error()
	case err != nil && waiting != nil:
		answer.Waiting, answer.Mark, answer.Message = waiting, waiting.Mark, waiting.String()
	default:
		return answer, err
	}
	return answer, nil
}

func (t *task) pending(c document.PendingClient, p string) (any, error) {
	return document.ListPending(t.wait(), c, p, string(t.q.after), false)
}

func (t *task) discardPending(c document.PendingClient, p string) (any, error) {
	return document.Discard(t.asCaller(), c, p, t.q.all)
}
