package cacheworker

import (
	"context"
	"errors"
	"slices"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

const (
	// authorizeTimeout bounds a question to the leader. Clients repeat their requests.
	authorizeTimeout = 5 * time.Second
	// maxAuthorized bounds each cache of a modeGuard.
	maxAuthorized = 8192
)

// modeGuard applies file modes to the callers that have an access.Account. A worker knows no modes. It
// takes the leader's signature on a ticket as proof, and asks the leader about all else.
type modeGuard struct {
	mounts     func() *api.Mounts
	callLeader func(context.Context, func(context.Context, *grpc.ClientConn) error) error

	keys   *lru.Cache[uint64, [2][]byte] // by mount: those of the leader and of the one before
	drafts *lru.Cache[draftUse, struct{}]
}

// draftUse is what the leader has allowed of a draft.
type draftUse struct {
	uid           uint32
	id, path, tag string
	hasBase       bool
}

func (w *Worker) newModeGuard() *modeGuard {
	g := &modeGuard{mounts: func() *api.Mounts { return w.mounts.Current() }, callLeader: w.masters.CallLeader}
	g.keys, _ = lru.New[uint64, [2][]byte](maxAuthorized) // the size is positive
	g.drafts, _ = lru.New[draftUse, struct{}](maxAuthorized)
	return g
}

func keepsModes(m *api.UFSMount) bool {
	return hasTree(m) || m.GetIndexed() || ufs.ShowsModes(m.GetUri(), m.GetOptions())
}

// covers reports whether modes may restrict a path.
func (g *modeGuard) covers(p string) bool {
	return slices.ContainsFunc(g.mounts().GetMounts(), func(m *api.UFSMount) bool { return nspath.Within(p, string(m.GetPath())) && keepsModes(m) })
}

// ask calls the leader.
func (g *modeGuard) ask(ctx context.Context, call func(context.Context, *grpc.ClientConn) error) error {
	ctx, cancel := context.WithTimeout(ctx, authorizeTimeout)
	defer cancel()
	return g.callLeader(ctx, call)
}

// read refuses the ticket of the file at p, unless the leader has given it out or would.
func (g *modeGuard) read(ctx context.Context, a *access.Account, t *block.Ticket, p string) error {
	if a == nil || !g.covers(p) {
		return nil
	}
	keys, _ := g.keys.Get(t.MountID)
	if t.IsSignedBy(keys[0]) || t.IsSignedBy(keys[1]) {
		return nil
	}
	encoded, err := t.AppendBinary(nil)
	if err != nil {
		return err
	}
	return g.ask(ctx, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewNamespaceServiceClient(cc).AuthorizeTicket(ctx, &api.AuthorizeTicketRequest{Account: a.Encode(), Ticket: encoded})
		if err == nil && !slices.Equal(reply.GetKey(), keys[0]) {
			g.keys.Add(t.MountID, [2][]byte{reply.GetKey(), keys[0]})
		}
		return err
	})
}

// write authorizes the requests of a draft whose file is written or read past the leader. It gives a
// commit the attributes that the account may set.
func (g *modeGuard) write(ctx context.Context, a *access.Account, in *api.DraftRequest) error {
	op, p := in.GetOp(), string(in.GetPath())
	if a == nil || op == api.DraftOp_DRAFT_OP_KEEP || op == api.DraftOp_DRAFT_OP_DISCARD && in.GetCommit() == nil || !g.covers(p) {
		return nil
	}
	use := draftUse{a.UID, in.GetId(), p, string(in.GetTag()), in.GetBaseLength() > 0}
	if _, allowed := g.drafts.Get(use); allowed && in.GetCommit() == nil {
		return nil
	}
	return g.ask(ctx, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewWriteServiceClient(cc).AuthorizeDraft(ctx, &api.AuthorizeDraftRequest{
			Account: a.Encode(), Path: in.GetPath(), HasBase: use.hasBase, Attr: in.GetCommit().GetAttr(),
		})
		if err != nil {
			return err
		}
		if g.drafts.Add(use, struct{}{}); in.GetCommit() != nil {
			in.Commit.Attr = reply.GetAttr()
		}
		return nil
	})
}

// recovers refuses a file of the recovery directory whose mode is not known.
func (g *modeGuard) recovers(a *access.Account, p string) error {
	if a == nil || !g.covers(p) {
		return nil
	}
	return errs.E(errs.Permission, "", "", errors.New("it may be another user's private file")).WithHint("an administrator can recover it")
}
