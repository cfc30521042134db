package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// names is the state of the model: the inode at each name, or 0.
type names [3]uint64

// nameCall is a call on one name or two, with its outcome.
type nameCall struct {
	op       string // "create", "unlink", "lookup" or "rename"
	name, to int
	mode     client.RenameMode
	inode    uint64 // that was created or found
	refusal  error
}

// step returns the state after a call, and the refusal that the call must get.
func (s names) step(c nameCall) (_ names, refusal error) {
	switch {
	case c.op == "lookup":
	case c.op == "create" && s[c.name] != 0:
		refusal = client.ErrExists
	case c.op == "create":
		s[c.name] = c.inode
	case s[c.name] == 0, c.op == "rename" && c.mode == client.RenameExchange && s[c.to] == 0:
		refusal = client.ErrNotFound
	case c.op == "unlink":
		s[c.name] = 0
	case c.mode == client.RenameNoReplace && s[c.to] != 0:
		refusal = client.ErrExists
	case c.mode == client.RenameExchange:
		s[c.name], s[c.to] = s[c.to], s[c.name]
	default:
		s[c.name], s[c.to] = 0, s[c.name]
	}
	return s, refusal
}

func namesAreLinearizable(history []porcupine.Operation) bool {
	return porcupine.CheckOperationsTimeout(porcupine.Model{
		Init: func() any { return names{} },
		Step: func(state, input, _ any) (bool, any) {
			c := input.(nameCall)
			next, refusal := state.(names).step(c)
			return errors.Is(c.refusal, refusal) && (c.op != "lookup" || c.inode == next[c.name]), next
		},
	}, history, waitTimeout) == porcupine.Ok
}

// do makes the call in a directory, and enters its outcome.
func (c *nameCall) do(ctx context.Context, trees *client.Trees, dir *client.Entry) (err error) {
	at := func(i int) client.Name {
		return client.Name{Mount: dir.MountID, Dir: dir.Inode().Number, Name: string(rune('a' + i))}
	}
	var e *client.Entry
	switch c.op {
	case "create":
		e, err = trees.Make(ctx, at(c.name), client.NewInode{Type: syscall.S_IFREG})
	case "lookup":
		e, _, err = trees.Lookup(ctx, at(c.name))
	case "unlink":
		_, err = trees.Unlink(ctx, at(c.name), false)
	default:
		_, err = trees.Rename(ctx, at(c.name), at(c.to), c.mode)
	}
	if e != nil {
		c.inode = e.Inode().Number
	}
	if errors.Is(err, client.ErrExists) || errors.Is(err, client.ErrNotFound) {
		c.refusal, err = err, nil
	}
	return err
}

// contendForNames has the clients call on a few names at random. check stops them.
func contendForNames(t *testing.T, clients ...*client.Client) (check func()) {
	t.Helper()
	dir, err := clients[0].Mkdir(t.Context(), "/scratch/names", client.MkdirOptions{})
	must.OK(t, err)
	ops := []string{"create", "create", "unlink", "lookup", "rename", "rename", "rename"}
	seed, began, histories := testmode.Seed(t), time.Now(), make([][]porcupine.Operation, len(clients))
	var stopping atomic.Bool
	callers, ctx := errgroup.WithContext(t.Context())
	for who, cl := range clients {
		callers.Go(func() error {
			for rnd := rand.New(rand.NewPCG(seed, uint64(who))); !stopping.Load(); {
				order := rnd.Perm(len(names{}))
				c := nameCall{op: ops[rnd.IntN(len(ops))], name: order[0], to: order[1], mode: client.RenameMode(rnd.IntN(3))}
				from := time.Since(began)
				if err := c.do(ctx, cl.Trees(), dir); err != nil {
					return err
				}
				histories[who] = append(histories[who], porcupine.Operation{ClientId: who, Input: c, Call: int64(from), Return: int64(time.Since(began))})
			}
			return nil
		})
	}
	return func() {
		t.Helper()
		stopping.Store(true)
		must.OK(t, callers.Wait())
		if history := slices.Concat(histories...); !namesAreLinearizable(history) {
			t.Errorf("no order explains the %d calls", len(history))
		} else {
			t.Logf("%d calls are linearizable", len(history))
		}
	}
}

func TestNativeModelFindsWrongAnswers(t *testing.T) {
	for name, wrong := range map[string]nameCall{
		"lost":          {op: "lookup"},
		"created twice": {op: "create", inode: 2},
		"renamed twice": {op: "rename", to: 1, refusal: client.ErrNotFound},
		"half exchange": {op: "rename", to: 1, mode: client.RenameExchange},
	} {
		if namesAreLinearizable([]porcupine.Operation{{Input: nameCall{op: "create", inode: 1}, Return: 1}, {Input: wrong, Call: 2, Return: 3}}) {
			t.Errorf("%s: the model accepts it", name)
		}
	}
}
