package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// fileCall is a call on one name, with its outcome.
type fileCall struct {
	op      string
	value   string // what was written or read; empty: there is no file
	refused bool
	// reserved says that an exclusive writer was under way, who holds the name before
	// there is a file; raced, that any other change was.
	reserved, raced bool
}

// oneName is the model of a name: its state is the file's content.
func oneName() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, input, _ any) (bool, any) {
			is, c := state.(string), input.(fileCall)
			switch c.op {
			case "read":
				return c.value == is, is
			case "exclusive", "rename if free":
				if c.refused {
					return is != "" || c.reserved, is
				}
				return is == "", c.value
			case "append":
				if c.refused {
					return c.raced, is
				}
				return true, is + c.value
			case "remove":
				// S3 confirms the removal of what somebody else has just removed.
				return c.refused == (is == "") || !c.refused && c.raced, ""
			default:
				return true, c.value
			}
		},
	}
}

// callOnName does c to path. Renames come from the caller's own file at source.
func callOnName(ctx context.Context, cl *client.Client, c *fileCall, source, path string) (err error) {
	switch c.op {
	case "remove":
		err = cl.Remove(ctx, path, client.RemoveOptions{})
	case "rename", "rename if free":
		_, err = cl.Rename(ctx, source, path, client.RenameOptions{NoReplace: c.op != "rename"})
	default:
		err = writeWith(ctx, cl, path, client.WriteOptions{Exclusive: c.op == "exclusive", Keep: c.op == "append"}, []byte(c.value))
	}
	refusals := map[string]error{"remove": client.ErrNotFound, "append": client.ErrStale, "exclusive": client.ErrExists, "rename if free": client.ErrExists}
	if c.refused = err != nil && errors.Is(err, refusals[c.op]); c.refused {
		return nil
	}
	return err
}

// contend has the clients call on one name at random. read reads it in the under-store.
func contend(t *testing.T, clients []*client.Client, path string, read func() ([]byte, error)) []porcupine.Operation {
	t.Helper()
	ops := []string{"read", "read", "read", "close", "exclusive", "exclusive", "append", "rename", "rename if free", "remove", "remove", "remove"}
	n, began, histories := testmode.Seed(t), time.Now(), make([][]porcupine.Operation, len(clients))
	callers, ctx := errgroup.WithContext(t.Context())
	for who, cl := range clients {
		callers.Go(func() (err error) {
			rnd, source := rand.New(rand.NewPCG(n, uint64(who))), fmt.Sprint(path, ".", who)
			for i := range 100 {
				c := fileCall{op: ops[rnd.IntN(len(ops))], value: fmt.Sprintf("%d.%d;", who, i)}
				if c.op == "rename" || c.op == "rename if free" {
					if err := writeWhole(ctx, cl, source, []byte(c.value)); err != nil {
						return err
					}
				}
				from := time.Since(began)
				if c.op == "read" {
					var data []byte
					data, err = read()
					c.value = string(data)
				} else {
					err = callOnName(ctx, cl, &c, source, path)
				}
				if err != nil {
					return fmt.Errorf("%s: %w", c.op, err)
				}
				histories[who] = append(histories[who], porcupine.Operation{ClientId: who, Input: c, Call: int64(from), Return: int64(time.Since(began))})
			}
			return nil
		})
	}
	must.OK(t, callers.Wait())
	return slices.Concat(histories...)
}

// linearizable notes which calls overlapped, and looks for an order that explains all.
func linearizable(history []porcupine.Operation) bool {
	for i, a := range history {
		c := a.Input.(fileCall)
		for j, b := range history {
			if op := b.Input.(fileCall).op; i != j && a.Call <= b.Return && b.Call <= a.Return {
				c.reserved, c.raced = c.reserved || op == "exclusive", c.raced || op != "read"
			}
		}
		history[i].Input = c
	}
	return porcupine.CheckOperationsTimeout(oneName(), history, waitTimeout) == porcupine.Ok
}

func writesAreLinearizable(t *testing.T, w *writing) {
	dir := t.TempDir()
	w.addUFS(t, "/local", "file://"+dir, nil, "write=through")
	// Amazon's S3 checks a condition and changes the object in one step. The server of
	// the tests takes two, so it gets one request at a time.
	var server sync.Mutex
	w.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		body, _ := io.ReadAll(r.Body) // its sender may need another request to finish it
		r.Body = io.NopCloser(bytes.NewReader(body))
		server.Lock()
		context.AfterFunc(r.Context(), server.Unlock)
		return testenv.Fault{}
	})
	clients := []*client.Client{w.on(t, 0), w.on(t, 0), w.on(t, 1), w.on(t, 1)}
	for path, read := range map[string]func() ([]byte, error){
		"/table": func() ([]byte, error) {
			server.Lock()
			defer server.Unlock()
			return w.object(t.Context(), "/table")
		},
		"/local/table": func() ([]byte, error) {
			data, err := os.ReadFile(filepath.Join(dir, "table"))
			if errors.Is(err, fs.ErrNotExist) {
				return nil, nil
			}
			return data, err
		},
	} {
		t.Run(path[1:], func(t *testing.T) {
			history := contend(t, clients, path, read)
			if linearizable(history) {
				return
			}
			slices.SortFunc(history, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
			_, info := porcupine.CheckOperationsVerbose(oneName(), history, waitTimeout)
			explained := 0
			for _, order := range info.PartialLinearizations()[0] {
				explained = max(explained, len(order))
			}
			t.Errorf("no order explains more than %d calls; those around there:", explained)
			for _, o := range history[max(0, explained-12):min(len(history), explained+8)] {
				t.Logf("%v to %v: %+v", time.Duration(o.Call), time.Duration(o.Return), o.Input)
			}
		})
	}
}

func TestWriteModelFindsWrongAnswers(t *testing.T) {
	for name, wrong := range map[string]fileCall{
		"lost":                 {op: "read"},
		"created twice":        {op: "exclusive", value: "b"},
		"replaced":             {op: "rename if free", value: "b"},
		"not found":            {op: "remove", refused: true},
		"stale without a race": {op: "append", refused: true},
	} {
		if linearizable([]porcupine.Operation{{Input: fileCall{op: "exclusive", value: "a"}, Return: 1}, {Input: wrong, Call: 2, Return: 3}}) {
			t.Errorf("%s: the model accepts it", name)
		}
	}
}
