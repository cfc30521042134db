package local

import (
	"bytes"
	"context"
	"crypto/rand"
	"iter"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"millrace/block"
	"millrace/client"
	"millrace/gateway/judge"
	"millrace/gateway/judge/judgetest"
	"millrace/gateway/local/localtest"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
	"millrace/internal/testenv"
)

// boundClient has the mounts 1 to 4 at /a, /b, /e and /x, each with a file f that is known and
// cached, and 5 at /a/over. The ID of a job is its paths, with commas between them.
type boundClient struct {
	*fakeClient

	effects atomic.Int64 // loads, cancels, expired paths and prefetched files
}

func newBoundClient(t *testing.T) *boundClient {
	t.Helper()
	f := &boundClient{fakeClient: newFakeClient()}
	for i, dir := range []string{"/a", "/b", "/e", "/x"} {
		f.put(t, dir, uint64(i+1))
	}
	return f
}

func (f *boundClient) put(t *testing.T, dir string, mount uint64) *client.Entry {
	t.Helper()
	e := f.add(t, dir+"/f", "1", pattern(passFrom, 1), t.TempDir())
	e.Ticket.MountID, e.Ticket.Path = mount, "f"
	e.Ticket.FileID = e.Ticket.Derive()
	e.MountID, e.FileID = mount, e.Ticket.FileID
	f.Remember([]*client.Entry{e})
	return e
}

func (f *boundClient) ListUFS(context.Context) ([]client.UFSMount, error) {
	return []client.UFSMount{{ID: 1, Path: "/a"}, {ID: 2, Path: "/b"}, {ID: 3, Path: "/e"}, {ID: 4, Path: "/x"}, {ID: 5, Path: "/a/over"}}, nil
}

func (f *boundClient) PrepareDescriptors([]*client.Entry) { f.effects.Add(1) }

func (f *boundClient) Expire(_ context.Context, p string, _ client.ExpireOptions) error {
	if p == "/" { // as the masters answer the gateway
		return errs.Permission
	}
	f.effects.Add(1)
	return nil
}

func (f *boundClient) SubmitLoad(_ context.Context, paths []string) (string, error) {
	f.effects.Add(1)
	return strings.Join(paths, ","), nil
}

func (f *boundClient) Job(_ context.Context, id string) (client.Job, error) {
	switch paths := strings.Split(id, ","); {
	case id == "/x": // as the masters answer the gateway
		return client.Job{}, errs.Permission
	case id == "none":
		return client.Job{}, errs.NotFound
	case id == "copy":
		return client.Job{ID: id, Paths: []string{"/a/from"}, Copy: &client.CopySpec{Source: "/a/from", Target: "/a/to"}}, nil
	case len(paths) > 2:
		return client.Job{ID: id, Paths: paths[:1], ListPaths: int64(len(paths) - 1)}, nil
	default:
		return client.Job{ID: id, Paths: paths}, nil
	}
}

func (f *boundClient) WatchJob(ctx context.Context, id string) iter.Seq2[client.Job, error] {
	return func(yield func(client.Job, error) bool) { yield(f.Job(ctx, id)) }
}

func (f *boundClient) CancelJob(ctx context.Context, id string) (client.Job, error) {
	j, err := f.Job(ctx, id)
	if err == nil {
		f.effects.Add(1)
	}
	return j, err
}

// serveSecured starts a gateway that may not read /x, and returns its audit log too.
func serveSecured(t *testing.T, f Client, mode string, users ...string) (g *gateway, auditLog string) {
	t.Helper()
	cfg := securitytest.New(t).Config(security.Gateway, judgetest.Gateway)
	cfg.Mode, cfg.LocalUsers = mode, users
	// An abstract name: no permissions of directories stand in the way.
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", "@millrace-test-"+rand.Text())
	if err != nil {
		t.Fatal(err)
	}
	g = serve(t, f, func(_ *Config, d *Deps) {
		d.Listener.Close()
		d.Listener = l
		d.Judge = judge.New(securitytest.Open(t, cfg, security.Gateway), &judgetest.Masters{Grants: map[string][]access.Grant{
			judgetest.Gateway: judgetest.At(access.Load, "/a", "/b", "/e"), access.Everyone: judgetest.At(access.Read, "/e"),
			"reader": judgetest.At(access.Read, "/a", "/b/f/below", "/b/none/below"), "ann": judgetest.At(access.Read, "/a"),
			"loader": judgetest.At(access.Load, "/a"), "boss": judgetest.At(access.Admin, "/"),
		}})
	})
	g.socket = l.Addr().String()
	return g, cfg.AuditLog
}

func meAs(name string) string { return strconv.Itoa(os.Geteuid()) + "=" + name }

// say sends a request, and returns the text of the answer and whether bytes or descriptors came.
func say(t *testing.T, c *localtest.Conn, q string) (text string, data bool) {
	t.Helper()
	if err := c.Send([]byte(q)); err != nil {
		t.Fatal(err)
	}
	a, err := c.Receive()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range a.Files {
		f.Close()
	}
	return string(a.JSON), len(a.Files)+len(a.Body) > 0
}

func ticketText(t *testing.T, ticket block.Ticket) string {
	t.Helper()
	b, err := appendTicket(nil, &client.Entry{Ticket: &ticket})
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestEveryOpByEveryCaller(t *testing.T) {
	// In a request, @ is a directory and # the ticket of its file. Without a level, nobody is
	// refused; shows says that the answer then names the directories that the caller may read.
	type use struct {
		fields string
		level  access.Level
		shows  bool
	}
	files := func(before, behind string) []use {
		return []use{
			{before + `"path":"@/f"` + behind, access.Read, false},
			{before + `"path":"/a/..@/f"` + behind, access.Read, false},
			{before + `"path":"@/f","ticket":"#"` + behind, access.Read, false},
		}
	}
	table := map[string][]use{
		"hello": {{}}, "watch": {{}}, "mounts": {{shows: true}},
		"stat": files(",", ""), "open": files(`,"files":[{`, "}]"), "prefetch": files(`,"files":[{`, "}]"), "read": files(`,"items":[{`, "}]"),
		"list":     {{`,"path":"@"`, access.Read, false}, {`,"path":"/"`, 0, true}, {`,"path":"/","recursive":true`, 0, true}},
		"metadata": {{`,"path":"@/f"`, access.Read, false}, {`,"path":"/a/..@/f"`, access.Read, false}},
		"expire":   {{`,"path":"@"`, access.Read, false}, {`,"path":"/a/..@/f"`, access.Read, false}},
		"flush":    {{`,"path":"@"`, access.Read, false}, {`,"path":"/a/..@"`, access.Read, false}},
		"pending":  {{`,"path":"@"`, access.Read, false}, {`,"path":"/a/..@"`, access.Read, false}},
		"load":     {{`,"paths":["@"]`, access.Load, false}},
		"job":      {{`,"id":"@"`, access.Load, false}, {`,"id":"@","wait":10000`, access.Load, false}},
		"cancel":   {{`,"id":"@"`, access.Load, false}},
	}
	for op := range writeOps { // see TestWhoMayWrite
		table[op] = nil
	}
	if ops := slices.Sorted(maps.Keys(operations())); !slices.Equal(ops, slices.Sorted(maps.Keys(table))) {
		t.Fatalf("the table must have an entry for each of %v", ops)
	}
	me, other := os.Geteuid(), os.Geteuid()+1234
	for name, who := range map[string]struct {
		mode         string
		uid          int
		entry        string
		reads, loads string
	}{
		"own":               {security.Required, me, "", "abe", "abe"},
		"own, listed":       {security.Required, me, "ann", "a", ""},
		"loader":            {security.Required, me, "loader", "a", "a"},
		"boss":              {security.Required, me, "boss", "abe", "abe"},
		"other":             {security.Required, other, "", "e", ""},
		"other, listed":     {security.Required, other, "ann", "a", ""},
		"permitted":         {security.Permissive, other, "", "abe", "abe"},
		"permitted, listed": {security.Permissive, other, "ann", "a", ""},
	} {
		t.Run(name, func(t *testing.T) {
			var users []string
			if who.entry != "" {
				users = []string{strconv.Itoa(who.uid) + "=" + who.entry}
			}
			f := newBoundClient(t)
			g, auditLog := serveSecured(t, f, who.mode, users...)
			dial := func() *localtest.Conn { return g.dial(t) }
			if who.uid != me {
				testenv.Require(t, testenv.Root)
				dial = func() *localtest.Conn { return dialAs(t, who.uid, g.socket) }
			}
			for op, uses := range table {
				for _, u := range uses {
					for _, d := range []string{"a", "b", "e", "x"} {
						reads := strings.Contains(who.reads, d)
						refused := u.level == access.Read && !reads || u.level == access.Load && !strings.Contains(who.loads, d)
						q := strings.NewReplacer("@", "/"+d, "#", ticketText(t, *f.Known("/" + d + "/f").Ticket)).Replace(`{"op":"` + op + `"` + u.fields + "}")
						text, data := say(t, dial(), q)
						lines, did := judgetest.Drain(t, auditLog), f.effects.Swap(0) > 0
						changes := op == "load" || op == "cancel"
						switch {
						case refused && (data || did || op != "prefetch" && !strings.Contains(text, `"kind":"permission"`)),
							!refused && (strings.Contains(text, `"kind"`) || did != (changes || op == "prefetch" || op == "expire")),
							u.shows && strings.Contains(text, `"/`+d) != reads:
							t.Errorf("%s: %s (data %v, effects %v); to be refused: %v", q, text, data, did, refused)
						case (len(lines) == 1) != (refused || changes),
							len(lines) == 1 && (lines[0].Refused != refused || lines[0].Call != op || lines[0].From != "uid "+strconv.Itoa(who.uid)):
							t.Errorf("%s: audited %v", q, lines)
						}
					}
				}
			}
		})
	}
}

func TestExpireAboveTheGrants(t *testing.T) {
	f := newBoundClient(t)
	g, _ := serveSecured(t, f, security.Required, meAs("ann"))
	if text, _ := say(t, g.dial(t), `{"op":"expire","path":"/","recursive":true}`); text != "{}" || f.effects.Load() != 1 {
		t.Errorf("answered %s after expiring %d paths, want the one grant", text, f.effects.Load())
	}
}

func TestTicketsThatTheCallerMade(t *testing.T) {
	f := newBoundClient(t)
	f.put(t, "/a/over", 5)
	f.put(t, "/a/new", 6) // bound since the gateway has asked
	g, _ := serveSecured(t, f, security.Required, meAs("ann"))
	c, hidden := g.dial(t), *f.Known("/b/f").Ticket
	for name, tc := range map[string]struct {
		asked string
		mount uint64
		path  string
		id    block.FileID
		want  string
	}{
		"its own":           {"/a/f", 1, "f", block.FileID{}, ""},
		"of a new mount":    {"/a/new/f", 6, "f", block.FileID{}, ""},
		"of another mount":  {"/a/f", 2, "f", block.FileID{}, "permission"},
		"of another path":   {"/a/d/f", 1, "f", block.FileID{}, "permission"},
		"leading upwards":   {"/a/f", 1, "../b/f", block.FileID{}, "permission"},
		"with a minted ID":  {"/a/f", 1, "f", block.MintFileID(hidden.FileID), "permission"},
		"with another's ID": {"/a/f", 1, "f", hidden.FileID, "invalid"},
		"of no known mount": {"/a/f", 99, "f", block.FileID{}, "stale"},
		"beneath a mount":   {"/a/over/f", 1, "over/f", block.FileID{}, "stale"},
	} {
		for _, unsettled := range []bool{false, true} {
			ticket := hidden
			ticket.MountID, ticket.Path, ticket.Unsettled = tc.mount, tc.path, unsettled
			if ticket.FileID = tc.id; tc.id.IsZero() {
				ticket.FileID = ticket.Derive()
			}
			file := `"path":"` + tc.asked + `","ticket":"` + ticketText(t, ticket) + `"`
			for _, op := range []string{"stat", "open", "read", "prefetch"} {
				text, data := say(t, c, `{"op":"`+op+`",`+file+`,"files":[{`+file+`}],"items":[{`+file+`}]}`)
				served := f.effects.Swap(0) > 0 || data || strings.Contains(text, `"entry"`)
				if served != (tc.want == "") || !served && op != "prefetch" && !strings.Contains(text, `"kind":"`+tc.want) {
					t.Errorf("%s, %s: %s, want %q", name, op, text, tc.want)
				}
			}
		}
	}
}

func TestDirectoriesOnTheWay(t *testing.T) {
	g, _ := serveSecured(t, newBoundClient(t), security.Required, meAs("reader"))
	c := g.dial(t)
	for p, want := range map[string]string{"/": `"dir"`, "/b": `"dir"`, "/b/f": "permission", "/b/none": "permission", "/a/none": "not_found"} {
		if text, _ := say(t, c, `{"op":"stat","path":"`+p+`"}`); !strings.Contains(text, want) {
			t.Errorf("%s: %s, want %s", p, text, want)
		}
	}
	if a := call(t, c, m{"op": "list", "path": "/b"}, nil); !bytes.Equal(a.JSON, []byte(`{"entries":[]}`)) {
		t.Errorf("%s", a.JSON)
	}
}

func TestJobsWithinTheGrants(t *testing.T) {
	g, _ := serveSecured(t, newBoundClient(t), security.Required, meAs("loader"))
	c := g.dial(t)
	call(t, c, m{"op": "load", "paths": []string{"/a/1", "/a/2", "/a/3"}}, nil)
	for id, refused := range map[string]bool{"/a/1,/a/2,/a/3": false, "/a/*": false, "/a/1,/a/2,/b": true, "/a,/b": true, "/a*": true, "none": true, "copy": true} {
		if text, _ := say(t, c, `{"op":"job","id":"`+id+`"}`); strings.Contains(text, "permission") != refused {
			t.Errorf("%s: %s", id, text)
		}
	}
}

func TestRecallsAreForHoldersOfDescriptors(t *testing.T) {
	g, _ := serveSecured(t, newBoundClient(t), security.Required)
	for _, passFDs := range []bool{false, true} {
		watching := task{c: &conn{s: g.Server, uid: noUser, passFDs: passFDs}, ctx: t.Context()}
		if watching.getsRecalls() != passFDs {
			t.Errorf("with descriptors: %v, with recalls: %v", passFDs, !passFDs)
		}
	}
}
