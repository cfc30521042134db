package cacheworker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/objmeta"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

// grantsMaster lets each name read the directory of that name.
type grantsMaster struct {
	api.UnimplementedAccessServiceServer
}

func (grantsMaster) RightsOf(_ context.Context, r *api.RightsOfRequest) (*api.Rights, error) {
	return &api.Rights{Grants: []*api.Grant{{Level: uint32(access.Read), Path: []byte("/" + r.GetName())}}}, nil
}

// secureRig is a rig with security on. Its own connections are an administrator's by TCP,
// and one without a pass on the socket.
type secureRig struct {
	*rig

	ca     *securitytest.Authority
	master security.Transport
	audit  string
}

// nestedMount is bound at /a/in/ner.
const nestedMount = testMount + 1

func newSecureRig(t *testing.T, mode string, localUsers ...string) *secureRig {
	t.Helper()
	ca := securitytest.New(t)
	cfg := ca.Config(security.Worker, "w")
	cfg.Mode, cfg.LocalUsers = mode, localUsers
	r := &secureRig{ca: ca, master: ca.Transport(security.Master, "m"), audit: cfg.AuditLog}
	l, s := listen(t, "tcp", "127.0.0.1:0"), grpc.NewServer(rpcconn.ServerOptions(r.master)...)
	api.RegisterAccessServiceServer(s, grantsMaster{})
	served := make(chan error)
	go func() { served <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Stop()
		if err := <-served; err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			t.Error(err)
		}
	})
	r.rig = newRig(t, rigOptions{
		masters: []string{l.Addr().String()}, security: securitytest.Open(t, cfg, security.Worker), reader: ca.Transport(security.Admin, "root"),
	})
	r.expect("bind", true, r.w.mounts.Apply(&api.Mounts{Version: 2, Mounts: []*api.UFSMount{
		{Id: testMount, Path: []byte("/"), Uri: "fake://store", BlockSize: mib},
		{Id: nestedMount, Path: []byte("/a/in/ner"), Uri: "fake://store", BlockSize: mib},
	}}))
	return r
}

func (r *secureRig) expect(what string, allowed bool, err error) {
	r.t.Helper()
	if allowed && err != nil || !allowed && errs.KindOf(err) != errs.Permission {
		r.t.Errorf("%s: want allowed = %v, got %v", what, allowed, err)
	}
}

func (r *secureRig) sign(by security.Transport, life time.Duration, paths ...string) []byte {
	p := security.Pass{Rights: access.Rights{Name: "alice"}, Expiry: time.Now().Add(life)}
	for _, path := range paths {
		p.Rights.Grants = append(p.Rights.Grants, access.Grant{Level: access.Read, Path: path})
	}
	b, err := by.SignPass(p)
	r.expect("sign", true, err)
	return b
}

func (r *secureRig) pass(paths ...string) []byte { return r.sign(r.master, time.Hour, paths...) }

func (r *secureRig) connect(network string, as security.Transport, pass []byte) (*blockio.Conn, error) {
	cfg, addr := blockio.DefaultClientConfig(), r.w.addresses.GetData()
	cfg.Security, cfg.Token = as, pass
	if network == "unix" {
		addr = r.w.addresses.GetUnixSocket()
	}
	c, err := blockio.Dial(r.t.Context(), network, addr, cfg)
	if err == nil {
		r.t.Cleanup(func() { c.Close() })
	}
	return c, err
}

func (r *secureRig) mustConnect(network string, as security.Transport, pass []byte) *blockio.Conn {
	r.t.Helper()
	c, err := r.connect(network, as, pass)
	if err != nil {
		r.t.Fatal(err)
	}
	return c
}

// cached makes a file that the worker has.
func (r *secureRig) cached(path string) *block.Ticket {
	tk := r.store.put(path, "v1", 1000)
	r.mustRead(tk, tk.Geometry().Whole())
	return tk
}

// What an op needs.
const (
	needsNothing = iota
	needsAnyPath
	needsTicket
	needsHandle
	needsEverything
)

type opRule struct {
	needs   int
	feature uint64
	do      func() error // nil: it is never done and answered
}

// opRules has every op, by its name in blockio. What follows a space is a variant.
func opRules(ctx context.Context, c *blockio.Conn, tk *block.Ticket, h uint32, pass []byte) map[string]opRule {
	p, o, d := make([]byte, 10), blockio.ReadOptions{}, blockio.DescriptorOptions{}
	second := func(_ any, err error) error { return err }
	openFD := func(tickets ...*block.Ticket) (err error) {
		for _, got := range c.OpenDescriptors(ctx, tickets, d) {
			got.File.Close()
			err = got.Err
		}
		return err
	}
	return map[string]opRule{
		"Open":              {needsTicket, 0, func() error { return second(c.Open(ctx, tk)) }},
		"OpenRead":          {needsTicket, 0, func() error { return second(c.OpenRead(ctx, tk, p, 0, o)) }},
		"OpenFD":            {needsTicket, blockio.FeatureFD, func() error { return openFD(tk) }},
		"OpenFD of several": {needsTicket, blockio.FeatureFD, func() error { return openFD(ticketOf("a/f", "v1", 1000), tk) }},
		"Describe":          {needsTicket, blockio.FeatureDescribe, func() error { return second(c.Describe(ctx, tk, objmeta.Query{}, p)) }},
		"Prefetch":          {needsTicket, blockio.FeaturePrefetch, func() error { return c.Prefetch(ctx, []*block.Ticket{tk}, soon(1)) }},
		"Refer":             {needsEverything, blockio.FeatureRefer, func() error { return second(c.Refer(ctx, tk, blockio.ReferRequest{Extent: tk.Geometry().Whole()})) }},
		"Read":              {needsHandle, 0, func() error { return second(c.ReadAt(ctx, h, p, 0, o)) }},
		"Read in place":     {needsHandle, blockio.FeatureFD, func() error { return second(c.ReadInPlace(ctx, h, p, 0, 1, o)) }},
		"ReadV":             {needsHandle, 0, func() error { return second(c.ReadV(ctx, h, []blockio.Range{{Buf: p}}, o)) }},
		"FD":                {needsHandle, blockio.FeatureFD, func() error { f, _, err := c.Descriptor(ctx, h, d); f.Close(); return err }},
		"FD in place":       {needsHandle, blockio.FeatureFD, func() error { f, _, _, err := c.PartialDescriptor(ctx, h); f.Close(); return err }},
		"Touch":             {needsAnyPath, 0, func() error { return c.Touch(ctx, []blockio.Touch{{FileID: tk.FileID, Count: 1}}) }},
		"Recalls":           {needsNothing, blockio.FeatureRecalls, func() error { return second(c.Recalls(ctx, 0)) }},
		"Pass":              {needsNothing, blockio.FeaturePass, func() error { return c.ShowPass(ctx, pass) }},
		"Write":             {}, // see TestWritesNeedTheirGrant
		"Close":             {}, "Cancel": {}, "Data": {}, "End": {},
	}
}

func TestEveryOpHasARule(t *testing.T) {
	source, err := os.ReadFile("../blockio/wire.go")
	if err != nil {
		t.Fatal(err)
	}
	var ops []string
	for _, m := range regexp.MustCompile(`(?m)^\top([A-Z]\w*)\s`).FindAllSubmatch(source, -1) {
		ops = append(ops, string(m[1]))
	}
	slices.Sort(ops)
	ruled := slices.DeleteFunc(slices.Sorted(maps.Keys(opRules(t.Context(), nil, nil, 0, nil))), func(s string) bool { return strings.Contains(s, " ") })
	if !slices.Equal(ops, ruled) {
		t.Errorf("blockio has the ops %v, the table %v", ops, ruled)
	}
}

// TestEveryOpByEveryRole opens its handles under a wider pass, which is then replaced.
func TestEveryOpByEveryRole(t *testing.T) {
	t.Parallel()
	const out, all = "is not let in", "ab" // else the directories that it reads
	for i, mode := range []string{security.Permissive, security.Required} {
		r := newSecureRig(t, mode, fmt.Sprintf("%d=b", os.Geteuid()))
		files := map[string]*block.Ticket{"a": r.cached("a/f"), "b": r.cached("b/f")}
		type row struct {
			name, network string
			as            security.Transport
			pass          []byte
			reads         [2]string // by mode
		}
		nobody := r.ca.Transport(security.Client, "")
		rows := []row{
			{"plain", "tcp", security.Transport{}, r.pass("/a"), [2]string{all, out}},
			{"nobody", "tcp", nobody, nil, [2]string{all, out}},
			{"a local user", "unix", nobody, nil, [2]string{all, "b"}},
		}
		byRole := map[security.Role][2]string{ // without a pass, and with one
			security.Master: {all, all}, security.Worker: {all, all}, security.Admin: {all, all},
			security.Gateway: {out, "a"}, security.Client: {out, "a"},
		}
		for _, role := range security.Roles() {
			as, want := r.ca.Transport(role, "x"), byRole[role]
			rows = append(rows, row{string(role), "tcp", as, nil, [2]string{all, want[0]}},
				row{string(role) + " with a pass", "tcp", as, r.pass("/a"), [2]string{want[1], want[1]}})
		}
		for _, network := range []string{"tcp", "unix"} {
			rows = append(rows, row{"a pass", network, nobody, r.pass("/a"), [2]string{"a", "a"}}, row{"no grants", network, nobody, r.pass(), [2]string{}})
			for name, pass := range map[string][]byte{
				"altered":  bytes.Replace(r.pass("/a/f"), []byte("/a/f"), []byte("/b/f"), 1),
				"cut":      r.pass("/")[:100],
				"expired":  r.sign(r.master, -time.Second, "/"),
				"worker's": r.sign(r.w.deps.Security, time.Hour, "/"),
				"foreign":  r.sign(securitytest.New(t).Transport(security.Master, "m"), time.Hour, "/"),
			} {
				rows = append(rows, row{name + " pass", network, nobody, pass, [2]string{all, out}})
			}
		}
		for _, row := range rows {
			who, reads := fmt.Sprintf("%s, %s, %s", mode, row.name, row.network), row.reads[i]
			c, err := r.connect(row.network, row.as, row.pass)
			if r.expect(who, reads != out, err); err != nil {
				if row.name != "plain" {
					r.expect(who+": shown later", false, r.mustConnect(row.network, row.as, r.pass("/a")).ShowPass(t.Context(), row.pass))
				}
				continue
			}
			for dir, tk := range files {
				_, err := c.Open(t.Context(), tk)
				r.expect(who+": by the hello", strings.Contains(reads, dir), err)
				c := r.mustConnect(row.network, row.as, r.pass("/"))
				h := r.open(c, tk)
				if err := c.ShowPass(t.Context(), row.pass); errors.Is(err, errs.Unsupported) != (row.name == "plain") {
					t.Errorf("%s: PASS: %v", who, err)
				}
				for name, op := range opRules(t.Context(), c, tk, h, row.pass) {
					if op.do != nil && c.Hello().Features&op.feature == op.feature {
						allowed := op.needs == needsNothing || op.needs == needsAnyPath && reads != "" || strings.Contains(reads, dir)
						r.expect(who+": "+name+" "+dir, allowed && (op.needs != needsEverything || reads == all), op.do())
					}
				}
			}
		}
	}
}

func TestMadeUpTickets(t *testing.T) {
	r := newSecureRig(t, security.Required)
	own, secret := r.cached("a/f"), r.cached("b/f")
	altered := func(change func(*block.Ticket)) *block.Ticket {
		tk := *own
		if change(&tk); tk.FileID == own.FileID {
			tk.FileID = tk.Derive()
		}
		return &tk
	}
	refused := []*block.Ticket{
		altered(func(tk *block.Ticket) { tk.FileID = block.MintFileID(secret.FileID) }),
		altered(func(tk *block.Ticket) { tk.BlockSize *= 2 }),
		altered(func(tk *block.Ticket) { tk.MountID, tk.Path = nestedMount, "../../f" }),
	}
	for _, p := range []string{"b/f", "ab/f", "a/../b/f", "b/../a/f", "a//f", "/a/f", "a/f/", "a/f\x00", "", "a/in", "a/in/ner", "a/in/ner/f"} {
		refused = append(refused, r.store.put(p, "v1", 1000))
	}
	for _, network := range []string{"tcp", "unix"} {
		c := r.mustConnect(network, r.ca.Transport(security.Client, ""), r.pass("/a"))
		for name, op := range opRules(t.Context(), c, nil, 0, nil) {
			if op.needs != needsTicket || c.Hello().Features&op.feature != op.feature {
				continue
			}
			do := func(tk *block.Ticket) error { return opRules(t.Context(), c, tk, 0, nil)[name].do() }
			for _, tk := range refused {
				r.expect(fmt.Sprintf("%s, %s %+v", network, name, tk), false, do(tk))
			}
			if err := do(altered(func(tk *block.Ticket) { tk.FileID = secret.FileID })); !errors.Is(err, errs.Invalid) {
				t.Errorf("%s, %s with the ID of another file: %v", network, name, err)
			}
		}
		r.open(c, altered(func(tk *block.Ticket) { tk.MountID, tk.Path = nestedMount, "b/f" }))
		r.open(c, ticketOf("a/in/nerve", "v1", 1))
	}
	r.open(r.unix, ticketOf("everyone/f", "v1", 1))
	_, err := r.unix.Open(t.Context(), own)
	r.expect("a local user without a name", false, err)
	want := fmt.Sprintf(`"who":"client/alice","from":"uid %d","call":"blockio open_fd","target":"/b/f","refused":true`, os.Geteuid())
	if log, err := os.ReadFile(r.audit); !bytes.Contains(log, []byte(want)) {
		t.Errorf("the audit log lacks %s: %v\n%s", want, err, log)
	}
}

func TestUnsettledIsNotKeptWhateverTheTicketSays(t *testing.T) {
	r := newSecureRig(t, security.Required)
	for _, tt := range []struct {
		unsettled bool
		kept      int64
	}{{true, 0}, {false, 1000}} {
		r.store.unsettled.Store(tt.unsettled)
		if _, n := r.tier.Cached(r.cached("a/f").FileID); n != tt.kept {
			t.Errorf("unsettled = %v: %d bytes are kept", tt.unsettled, n)
		}
	}
}

func TestExpiredPassEndsOpenHandles(t *testing.T) {
	r := newSecureRig(t, security.Required)
	tk := r.cached("a/f")
	for _, network := range []string{"tcp", "unix"} {
		c := r.mustConnect(network, r.ca.Transport(security.Client, ""), r.pass("/a"))
		h := r.open(c, tk)
		read := func() error { return r.read(c, tk, h, tk.Geometry().Whole()) }
		life := time.Duration(0)
		must.Eventually(t, "a read by a short pass", func() bool {
			life += 50 * time.Millisecond
			return c.ShowPass(t.Context(), r.sign(r.master, life, "/a")) == nil && read() == nil
		})
		must.Eventually(t, "its end", func() bool { return read() != nil })
		r.expect("expired", false, read())
		r.expect("renewed", true, errors.Join(c.ShowPass(t.Context(), r.pass("/a")), read()))
	}
}
