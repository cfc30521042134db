package cacheworker

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/ufs"
)

// localRightsTTL is for how long a local user without an access token reads an open file
// before the rights are looked up again.
const localRightsTTL = time.Second

// principal is the caller on one connection of the data plane. The first of these rules that
// applies gives its rights:
//   - The certificate of a worker, master or administrator allows everything.
//   - A valid access token allows its paths.
//   - Where security is not required, all others read everything, and write as their uid allows,
//     unless the worker is private and excludes them.
//   - A user of this host without an access token has the grants of its local name.
//
// By the last two, file modes apply as well: see modeGuard.
type principal struct {
	w     *Worker
	peer  blockio.Peer
	token atomic.Pointer[security.Pass] // nil: none
}

func forbidden(format string, a ...any) *errs.Error {
	return errs.E(errs.Permission, "", "", fmt.Errorf(format, a...))
}

// Greet implements blockio.Guard.
func (w *Worker) Greet(p blockio.Peer, token []byte) (blockio.Guest, error) {
	g, err := &principal{w: w, peer: p}, p.Refused
	if err == nil {
		err = g.acceptToken(token)
	}
	if err != nil {
		return nil, g.audit("hello", "", err)
	}
	return g, nil
}

// Show implements blockio.Guest.
func (g *principal) Show(token []byte) error { return g.audit("pass", "", g.acceptToken(token)) }

// acceptToken verifies an access token and adopts it. On error the previous one stays.
func (g *principal) acceptToken(encoded []byte) error {
	t, role := g.w.deps.Security, g.peer.Identity.Role
	if role == security.Worker || role == security.Master || role == security.Admin {
		g.token.Store(&security.Pass{Rights: access.All(g.peer.Identity.Name)})
		return nil
	}
	token, err := t.VerifyPass(encoded)
	switch {
	case err == nil:
		g.token.Store(&token)
	case g.peer.User.Excluded && (len(encoded) == 0 || !t.On()):
		return g.peer.User.Admit()
	case !t.Required() && !g.peer.User.Excluded, len(encoded) == 0 && g.peer.Local:
		g.token.Store(nil)
	case len(encoded) == 0:
		return forbidden("the caller has no access token").WithHint("the masters issue one to a client that has a certificate or a token in security.dir")
	default:
		return err
	}
	return nil
}

// rights returns what the principal may do, and until when. Nil means that it is not
// restricted.
func (g *principal) rights(ctx context.Context) (*access.Rights, time.Time, error) {
	t := g.w.deps.Security
	switch token := g.token.Load(); {
	case token != nil && (token.Expiry.IsZero() || time.Now().Before(token.Expiry)):
		return &token.Rights, token.Expiry, nil
	case !t.Required() && (token == nil || !g.peer.User.Excluded):
		return nil, time.Time{}, g.peer.User.Admit()
	case token != nil:
		return nil, time.Time{}, forbidden("the access token of %s expired at %s", token.Rights.Name, token.Expiry.Format(time.RFC3339)).
			WithHint("no master has renewed it, or the clocks differ")
	}
	name, _ := t.LocalName(g.peer.UID)
	rights, err := g.w.localRights.Get(ctx, name)
	if rights.Account = g.peer.User.Account; rights.MaySomewhere(access.Write) {
		rights.Account = rights.Account.AsWriter()
	}
	return &rights, time.Now().Add(localRightsTTL), err
}

// Judge implements blockio.Guest.
func (g *principal) Judge(ctx context.Context, op string, t *block.Ticket) (time.Time, error) {
	until, p, err := g.judge(ctx, op, t)
	return until, g.audit(op, p, err)
}

// judge is Judge without the audit log. It also returns the ticket's path.
func (g *principal) judge(ctx context.Context, op string, t *block.Ticket) (_ time.Time, p string, _ error) {
	if !g.w.deps.Security.On() && g.peer.User.Account == nil {
		return time.Time{}, "", nil
	}
	rights, until, err := g.rights(ctx)
	if err == nil && t != nil {
		p, err = g.w.pathOf(ctx, t)
	}
	switch {
	case err != nil, rights == nil:
	case op == "refer": // it changes where other workers read
		err = rights.Check(access.Admin, "/")
	case t != nil:
		if err = rights.Check(access.Read, p); err == nil {
			err = g.w.checkNotHidden(ctx, t, p)
		}
	case !rights.MaySomewhere(access.Read):
		err = rights.Check(access.Read, "anything")
	}
	if account := g.peer.User.Account; err == nil && t != nil {
		if rights != nil {
			account = rights.Account
		}
		err = g.w.modes.read(ctx, account, t, p)
	}
	return until, p, err
}

// audit adds err to the audit log if it is a refusal, and returns it.
func (g *principal) audit(op, target string, err error) error {
	if err == nil || errs.KindOf(err) != errs.Permission {
		return err
	}
	t, c := g.w.deps.Security, g.peer.Caller
	if token := g.token.Load(); token != nil && c.Identity.Role == "" {
		c.Identity = security.Identity{Role: security.Client, Name: token.Rights.Name}
	} else if name, ok := t.LocalName(g.peer.UID); ok && g.peer.Local {
		c.Identity = security.Identity{Role: security.Client, Name: name}
	}
	return t.Refuse(c, "blockio "+op, target, err)
}

// pathOf returns the path of a ticket's file in the namespace, and refuses a ticket that no
// master would issue. That a derived ID belongs to its ticket was checked as it was decoded.
func (w *Worker) pathOf(ctx context.Context, t *block.Ticket) (string, error) {
	if t.Path == "" || !ufs.ValidPath(t.Path) {
		return "", forbidden("the ticket's path %.200q is not clean", t.Path)
	}
	mount, err := w.findMount(ctx, t.MountID)
	if err != nil {
		return "", err
	}
	p := path.Join(string(mount.GetPath()), t.Path)
	switch {
	case t.FileID.Kind() != block.Derived:
		return p, forbidden("the ticket's file ID %v is not derived from its path", t.FileID)
	case t.BlockSize != mount.GetBlockSize():
		return p, forbidden("the ticket's block size %d is not that of its under-store mount", t.BlockSize)
	}
	return p, nil
}

// checkNotHidden refuses the file at p if another under-store mount hides it, or makes a
// directory of its name: grants for p are about that one.
func (w *Worker) checkNotHidden(ctx context.Context, t *block.Ticket, p string) error {
	shown := func() bool {
		for _, m := range w.mounts.Current().GetMounts() {
			if at := string(m.GetPath()); len(at) > len(p)-len(t.Path) && (nspath.Within(p, at) || nspath.Within(at, p)) {
				return false
			}
		}
		return true
	}
	if shown() {
		return nil
	}
	// The other one may have been removed since the last heartbeat.
	if w.refresh(ctx, shown) == nil && shown() {
		return nil
	}
	return forbidden("the ticket's file is hidden at %s by another under-store mount", p)
}

// authorizeWrite returns the rights with which a request is made.
func (g *principal) authorizeWrite(ctx context.Context, in *api.DraftRequest) (own access.Rights, _ error) {
	p := string(in.GetPath())
	if rest, ok := strings.CutPrefix(p, "/"); !ok || rest == "" || len(p) > block.MaxPathLength || !ufs.ValidPath(rest) {
		return own, errs.E(errs.Invalid, "", "", fmt.Errorf("%.200q is no clean path of a file", p))
	}
	rights, err := g.writeRights(ctx)
	if err == nil {
		own, err = *rights, rights.Authorize(access.Change{Path: p})
		own.Account = own.Account.For(access.DecodeAccount(in.GetAccount()))
	}
	if err == nil && in.GetRecoveryId() != "" {
		err = g.w.modes.recovers(own.Account, p)
	}
	return own, g.audit("write", p, err)
}

// writeRights returns the principal's rights; without an access token, those of its user
// on this host.
func (g *principal) writeRights(ctx context.Context) (*access.Rights, error) {
	if g.w.deps.Security.On() {
		if rights, _, err := g.rights(ctx); rights != nil || err != nil {
			return rights, err
		}
	}
	return new(g.peer.User.Rights()), nil
}

// mastersOnly makes a gRPC server refuse all callers but masters. Other workers may write and
// read replicas, and send a load task, with which they have the new version of an expired file
// loaded at its owner. While there is a refusal, nobody may use replicas or under-stores but for the cache.
func mastersOnly(t security.Transport, refusal func() error) rpcconn.ServerConfig {
	ofWorkers := []string{
		api.WorkerService_RunLoadTask_FullMethodName, api.ReplicaService_Replicate_FullMethodName,
		api.ReplicaService_ReadExtents_FullMethodName, api.ReplicaService_ReadRecords_FullMethodName,
	}
	admit := func(ctx context.Context, method string) error {
		c, _ := security.CallerIn(ctx)
		if c.Identity.Role == security.Worker && slices.Contains(ofWorkers, method) {
			return nil
		}
		if err := t.Admit(c, security.Master); err != nil {
			return t.Refuse(c, path.Base(method), "", err)
		}
		ofCache := strings.HasPrefix(method, "/"+api.WorkerService_ServiceDesc.ServiceName+"/") || method == api.ProgressService_GetProgress_FullMethodName
		if why := refusal(); why != nil && !ofCache {
			return errs.Errorf(errs.Unavailable, "%s", why.Error())
		}
		return nil
	}
	return rpcconn.ServerConfig{
		Security: t,
		Unary: []grpc.UnaryServerInterceptor{func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			if err := admit(ctx, info.FullMethod); err != nil {
				return nil, err
			}
			return handler(ctx, request)
		}},
		Stream: []grpc.StreamServerInterceptor{func(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			if err := admit(stream.Context(), info.FullMethod); err != nil {
				return err
			}
			return handler(server, stream)
		}},
	}
}
