package cacheworker

import (
	"context"
	"fmt"
	"path"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/security"
	"millrace/ufs"
)

// localVerdict is for how long a user of this host without a pass reads an open file before
// his rights are looked up again.
const localVerdict = time.Second

// guest judges one connection of the data plane. The first of these that applies counts:
//   - The certificate of a worker, master or administrator reads everything.
//   - A pass that holds reads its paths.
//   - Where security is not required, all others read everything, and write as their uid allows.
//   - A user of this host who has shown no pass has the grants of his local name.
type guest struct {
	w    *Worker
	peer blockio.Peer
	pass atomic.Pointer[security.Pass] // nil: none
}

func forbidden(format string, a ...any) *errs.Error {
	return errs.E(errs.Permission, "", "", fmt.Errorf(format, a...))
}

// Greet implements blockio.Guard.
func (w *Worker) Greet(p blockio.Peer, pass []byte) (blockio.Guest, error) {
	g, err := &guest{w: w, peer: p}, p.Refused
	if err == nil {
		err = g.take(pass)
	}
	if err != nil {
		return nil, g.record("hello", "", err)
	}
	return g, nil
}

// Show implements blockio.Guest.
func (g *guest) Show(pass []byte) error { return g.record("pass", "", g.take(pass)) }

// take makes a pass the guest's, or leaves him the one that he has.
func (g *guest) take(encoded []byte) error {
	t, role := g.w.deps.Security, g.peer.Identity.Role
	if role == security.Worker || role == security.Master || role == security.Admin {
		g.pass.Store(&security.Pass{Rights: access.All(g.peer.Identity.Name)})
		return nil
	}
	pass, err := t.VerifyPass(encoded)
	switch {
	case err == nil:
		g.pass.Store(&pass)
	case !t.Required(), len(encoded) == 0 && g.peer.Local:
		g.pass.Store(nil)
	case len(encoded) == 0:
		return forbidden("the caller has shown no pass").WithHint("the masters give one to a client with a certificate or a token in security.dir")
	default:
		return err
	}
	return nil
}

// rights returns what the guest may do, and until when. Nil says that he is not judged.
func (g *guest) rights(ctx context.Context) (*access.Rights, time.Time, error) {
	t := g.w.deps.Security
	switch pass := g.pass.Load(); {
	case pass != nil && (pass.Expiry.IsZero() || time.Now().Before(pass.Expiry)):
		return &pass.Rights, pass.Expiry, nil
	case !t.Required():
		return nil, time.Time{}, nil
	case pass != nil:
		return nil, time.Time{}, forbidden("the pass of %s expired at %s", pass.Rights.Name, pass.Expiry.Format(time.RFC3339)).
			WithHint("no master has renewed it, or the clocks differ")
	}
	name, _ := t.LocalName(g.peer.UID)
	rights, err := g.w.localRights.Get(ctx, name)
	return &rights, time.Now().Add(localVerdict), err
}

// Judge implements blockio.Guest.
func (g *guest) Judge(ctx context.Context, op string, t *block.Ticket) (time.Time, error) {
	if !g.w.deps.Security.On() {
		return time.Time{}, nil
	}
	var p string
	rights, until, err := g.rights(ctx)
	if err == nil && t != nil {
		p, err = g.w.pathOf(ctx, t)
	}
	switch {
	case err != nil, rights == nil:
	case t != nil:
		if err = rights.Check(access.Read, p); err == nil {
			err = g.w.checkShown(ctx, t, p)
		}
	case !rights.MaySomewhere(access.Read):
		err = rights.Check(access.Read, "anything")
	}
	return until, g.record(op, p, err)
}

// record adds err to the audit log if it is a refusal, and returns it.
func (g *guest) record(op, target string, err error) error {
	if err == nil || errs.KindOf(err) != errs.Permission {
		return err
	}
	t, c := g.w.deps.Security, g.peer.Caller
	if pass := g.pass.Load(); pass != nil && c.Identity.Role == "" {
		c.Identity = security.Identity{Role: security.Client, Name: pass.Rights.Name}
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

// checkShown refuses the file at p if another under-store mount hides it, or makes a
// directory of its name: grants for p are about that one.
func (w *Worker) checkShown(ctx context.Context, t *block.Ticket, p string) error {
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
