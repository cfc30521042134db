package cluster

import (
	"errors"
	"log/slog"
	"slices"
	"syscall"
	"testing"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/internal/session"
)

// granted is a closed cluster in which ann may write /scratch/ann, read /scratch/shared, and nothing else.
type granted struct {
	*native

	admin, ann *client.Client
	annsWay    security.Transport
}

func TestNativeGrants(t *testing.T) {
	t.Parallel()
	g := granted{native: prepareNative(t, 1, 1, func(cfg *Config) { cfg.Secure = true }).begin(t)}
	g.admin = g.on(t, 0)
	for _, path := range []string{"/scratch/ann/f", "/scratch/shared/f", "/scratch/secret/f"} {
		must.OK(t, writeWhole(bounded(t), g.admin, path, content(path, onePut)))
	}
	g.run(t, "access", "grant", "ann", "write", "/scratch/ann")
	g.run(t, "access", "grant", "ann", "read", "/scratch/shared")
	dir, err := g.User(t.Context(), "ann")
	must.OK(t, err)
	g.ann = g.on(t, 0, func(cfg *client.Config) {
		must.OK(t, cfg.Secure(dir, slog.New(slog.DiscardHandler)))
		g.annsWay = cfg.Security
	})
	t.Run("inodes", g.holdForInodes)
	t.Run("tickets", g.holdForTickets)
	t.Run("links", g.holdForLinks)
	t.Run("sessions", g.holdForSessions)
	t.Run("rewrites", g.holdForRewrites)
	t.Run("locks", g.holdForLocks)
	t.Run("pins", g.holdForPins)
	t.Run("leases", g.holdForLeases)
}

// With unencrypted_networks, files are written, replicated and read past TLS, and grants still apply.
func TestUnencryptedNetwork(t *testing.T) {
	t.Parallel()
	n := prepareNative(t, 1, 3, func(cfg *Config) {
		cfg.Secure, cfg.Env = true, append(cfg.Env, "MILLRACE_SECURITY_UNENCRYPTED_NETWORKS=127.0.0.0/8")
	}).begin(t, "copies=2")
	conn, err := n.Admin.ForBulk().Dial(bounded(t), "tcp", n.Workers()[0].Address("data"))
	must.OK(t, err)
	defer conn.Close()
	if security.Private(security.Bulk(conn)) {
		t.Error("the worker encrypts file data")
	}
	n.run(t, "access", "grant", "ann", "write", "/scratch/ann")
	n.run(t, "mkdir", "/scratch/ann")
	dir, err := n.User(t.Context(), "ann")
	must.OK(t, err)
	ann := n.on(t, 0, func(cfg *client.Config) {
		cfg.HostID = "elsewhere"
		must.OK(t, cfg.Secure(dir, slog.New(slog.DiscardHandler)))
	})
	want := content("f", 5<<20+1)
	must.OK(t, writeWhole(bounded(t), ann, "/scratch/ann/f", want))
	for _, c := range []*client.Client{ann, n.on(t, 0), n.on(t, 1), n.on(t, 2)} {
		must.OK(t, readWhole(bounded(t), c, "/scratch/ann/f", int64(len(want))))
	}
	if err := writeWhole(bounded(t), ann, "/scratch/f", want); !errors.Is(err, errs.Permission) {
		t.Errorf("outside the grant: %v", err)
	}
}

func (g granted) holdForPins(t *testing.T) {
	const path = "/scratch/shared/model"
	older := content("older", 100<<10)
	must.OK(t, writeWhole(bounded(t), g.admin, path, older))
	g.wantPinOutlastsReader(t, g.admin, g.ann, path, older)
}

func (g granted) entry(t *testing.T, path string) *client.Entry {
	t.Helper()
	e, err := g.admin.Stat(bounded(t), "/scratch/"+path, client.StatOptions{WithTicket: true})
	must.OK(t, err)
	return e
}

func (g granted) name(t *testing.T, dir, name string) client.Name {
	t.Helper()
	e := g.entry(t, dir)
	return client.Name{Mount: e.MountID, Dir: e.Inode().Number, Name: name}
}

func second[T any](_ T, err error) error { return err }

func (g granted) holdForInodes(t *testing.T) {
	ctx, trees, own, free := bounded(t), g.ann.Trees(), g.name(t, "ann", "f"), g.name(t, "ann", "free")
	write := func(e *client.Entry) error {
		w, err := trees.OpenWriter(ctx, e)
		if err != nil {
			return err
		}
		return errors.Join(second(w.Append([]byte("ann"))), w.Close())
	}
	for _, dir := range []string{"shared", "secret"} {
		e, there := g.entry(t, dir+"/f"), g.name(t, dir, "f")
		misnamed := *e
		misnamed.Path = "/scratch/ann/f"
		for what, err := range map[string]error{
			"make":        second(trees.Make(ctx, g.name(t, dir, "new"), client.NewInode{Type: syscall.S_IFREG})),
			"unlink":      second(trees.Unlink(ctx, there, false)),
			"rename from": second(trees.Rename(ctx, there, free, client.RenameReplace)),
			"rename to":   second(trees.Rename(ctx, own, there, client.RenameReplace)),
			"exchange":    second(trees.Rename(ctx, own, there, client.RenameExchange)),
			"link":        second(trees.Link(ctx, e.Inode().Number, free)),
			"chmod":       second(trees.SetAttr(ctx, e.MountID, e.Inode().Number, client.AttrChange{Mode: new(uint32(0))}, client.XattrsAny)),
			"write":       write(e), "write under her own path": write(&misnamed),
		} {
			if !errors.Is(err, client.ErrPermission) {
				t.Errorf("%s in %s: %v", what, dir, err)
			}
		}
		wantPath(t, g.admin, e.Path, content(e.Path, onePut))
	}
	secret, inSecret := g.entry(t, "secret/f").Inode().Number, g.name(t, "secret", "f")
	_, _, err := trees.Lookup(ctx, inSecret)
	for _, err := range []error{err, second(trees.Stat(ctx, secret)), second(trees.Xattrs(ctx, secret)), second(trees.ReadDir(ctx, inSecret.Dir, ""))} {
		wantError(t, err, client.ErrPermission)
	}
	root, err := g.admin.Stat(ctx, "/scratch", client.StatOptions{})
	must.OK(t, err)
	if page, err := trees.ReadDir(ctx, root.Inode().Number, ""); err != nil || !slices.Equal(page.Names, []string{"ann", "shared"}) {
		t.Errorf("she sees %q: %v", page.Names, err)
	}

	// The grants are those of the present path.
	made, err := trees.Make(ctx, free, client.NewInode{Type: syscall.S_IFREG})
	must.OK(t, err)
	must.OK(t, errors.Join(write(made), second(g.admin.Rename(ctx, made.Path, "/scratch/secret/taken", client.RenameOptions{}))))
	wantError(t, second(trees.Stat(ctx, made.Inode().Number)), client.ErrPermission)
	wantError(t, write(made), client.ErrPermission)
	wantPath(t, g.admin, "/scratch/secret/taken", []byte("ann"))
}

// holdForTickets has ann name the version of a secret file under a path that she may read.
func (g granted) holdForTickets(t *testing.T) {
	ctx, own, secret := bounded(t), g.entry(t, "ann/f"), g.entry(t, "secret/f")
	wantPath(t, g.admin, secret.Path, content(secret.Path, onePut)) // so that it is cached
	wantPath(t, g.ann, own.Path, content(own.Path, onePut))
	for i, signature := range [][]byte{nil, own.Ticket.Signature, secret.Ticket.Signature} {
		e, ticket := *own, *own.Ticket
		ticket.Tag, ticket.Signature = secret.Tag, signature
		ticket.FileID = ticket.Derive()
		e.Tag, e.FileID, e.Ticket = ticket.Tag, ticket.FileID, &ticket
		f, err := g.ann.OpenEntry(ctx, &e)
		must.OK(t, err)
		if n, err := f.ReadAt(make([]byte, 100), 0); n > 0 || !errors.Is(err, client.ErrStale) {
			t.Errorf("ticket %d: read %d bytes: %v", i, n, err)
		}
		must.OK(t, f.Close())
	}
	f, err := g.ann.OpenEntry(ctx, secret)
	must.OK(t, err)
	wantError(t, second(f.ReadAt(make([]byte, 100), 0)), client.ErrPermission)
	must.OK(t, f.Close())

	// A writer reads its base.
	based := *secret
	based.Path = own.Path
	w, err := g.ann.Trees().OpenWriter(ctx, &based)
	must.OK(t, err)
	defer w.Abort()
	if n, err := w.ReadAt(make([]byte, 100), 0); n > 0 || err == nil {
		t.Errorf("a writer read %d bytes: %v", n, err)
	}
}

func (g granted) holdForLinks(t *testing.T) {
	ctx := bounded(t)
	for name, target := range map[string]string{"inner": "f", "file": "../secret/f", "dir": "../secret"} {
		must.OK(t, second(g.ann.Trees().Make(ctx, g.name(t, "ann", name), client.NewInode{Type: syscall.S_IFLNK, Target: target})))
	}
	wantPath(t, g.ann, "/scratch/ann/inner", content("/scratch/ann/f", onePut))
	for _, path := range []string{"/scratch/ann/file", "/scratch/ann/dir/f"} {
		if f, err := g.ann.Open(ctx, path); err == nil {
			wantBytes(t, f, nil) // a link that is not followed is an empty file
			must.OK(t, f.Close())
		}
		if writeWhole(ctx, g.ann, path, []byte("ann")) == nil {
			t.Errorf("she wrote to %s", path)
		}
	}
	if g.ann.Remove(ctx, "/scratch/ann/dir/f", client.RemoveOptions{}) == nil {
		t.Error("she removed a file through a link")
	}
	wantPath(t, g.admin, "/scratch/secret/f", content("/scratch/secret/f", onePut))
}

func (g granted) dial(t *testing.T, way security.Transport) *grpc.ClientConn {
	t.Helper()
	cc, err := rpcconn.Dial(g.Addresses()[0], way.To(security.Master))
	must.OK(t, err)
	t.Cleanup(func() { _ = cc.Close() })
	return cc
}

func (g granted) holdForSessions(t *testing.T) {
	ctx, admin, ann := bounded(t), api.NewSessionServiceClient(g.dial(t, g.Admin)), g.dial(t, g.annsWay)
	theirs, err := admin.Acquire(ctx, &api.AcquireRequest{})
	must.OK(t, err)
	id, at, sessions := theirs.GetSession(), g.name(t, "ann", "new"), api.NewSessionServiceClient(ann)
	renewal, err := sessions.Renew(ctx, &api.RenewRequest{Session: id})
	must.OK(t, err)
	change, err := api.NewTreeServiceClient(ann).Change(ctx, &api.TreeOp{
		Volume: at.Mount, Stamp: wire.FromStamp(session.Stamp{Session: id, Number: 1, Floor: 1}),
		Change: &api.TreeOp_Make{Make: &api.TreeMake{At: &api.TreeName{Dir: at.Dir, Name: []byte(at.Name)}, Type: syscall.S_IFREG}},
	})
	must.OK(t, errors.Join(err, second(sessions.Release(ctx, &api.ReleaseRequest{Session: id}))))
	if !renewal.GetExpired() || !change.GetExpired() {
		t.Errorf("in another's session she got %v and %v", renewal, change)
	}
	if renewal, err = admin.Renew(ctx, &api.RenewRequest{Session: id}); err != nil || renewal.GetExpired() {
		t.Errorf("its owner got %v: %v", renewal, err)
	}
	wantError(t, second(sessions.Acquire(ctx, &api.AcquireRequest{Worker: "w"})), client.ErrPermission)
	wantError(t, second(api.NewSegmentServiceClient(ann).Extents(ctx, &api.ExtentsRequest{Volume: at.Mount})), client.ErrPermission)
}
