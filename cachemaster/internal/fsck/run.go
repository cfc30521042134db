package fsck

import (
	"cmp"
	"context"
	"strings"
	"sync"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
)

// The kinds of findings; see client.FsckFinding.
const (
	inconsistent = "inconsistent"
	damaged      = "damaged"
	unavailable  = "unavailable"
	suspect      = "suspect"
	degraded     = "degraded"
	badReplica   = "bad_replica"
	unchecked    = "unchecked"
	unreferenced = "unreferenced"
)

// maxListed bounds the findings of each kind that lose no data, unless all are asked for.
const maxListed = 20

// run is one check.
type run struct {
	*Service

	request *api.FsckRequest
	pager   *tree.Pager

	sending sync.Mutex
	send    func(*api.FsckReply) error

	mu      sync.Mutex
	summary *api.FsckSummary
	queued  []*api.FsckFinding
	failed  map[string]bool // workers that are up, and have failed to check a replica
	lacking bool            // a segment lacks a copy
}

func newRun(ctx context.Context, s *Service, request *api.FsckRequest, send func(*api.FsckReply) error) *run {
	r := &run{Service: s, request: request, send: send, summary: &api.FsckSummary{Found: map[string]int64{}}, failed: map[string]bool{}}
	r.pager = tree.NewPager(s.keeper.Trees, func() error { return r.flush(ctx) })
	return r
}

// check checks what is at and below some inodes; for nil, everything.
func (r *run) check(ctx context.Context, tops []uint64) error {
	r.keeper.Refresh()
	seen, err := r.pager.Verify(tops, func(p tree.Problem) {
		f := &api.FsckFinding{Kind: inconsistent, Detail: p.Text}
		if p.Inode.Exists() {
			f.Path = r.paths(p.Inode, 1)[0]
		}
		r.found(1, f)
	})
	if err != nil {
		return err
	}
	r.summary.Inodes, r.summary.TotalsChecked = seen.Inodes, seen.Totals
	if err = r.checkSegments(ctx, seen.Segments); err == nil && (r.lacking || r.summary.GetFound()[inconsistent] > 0) {
		err = r.nameFiles(ctx, tops)
	}
	if err == nil && !r.request.GetQuick() {
		err = r.checkOrigins(ctx, tops)
	}
	if err == nil && tops == nil {
		err = r.findUnreferenced(ctx)
	}
	if err = cmp.Or(err, r.flush(ctx), r.raft.Confirm(ctx)); err != nil {
		return err
	}
	return r.send(&api.FsckReply{Summary: r.summary})
}

// checkMasters has the masters verify and compare their states. It sends what it finds at once, since
// this master may be the one that stops.
func (r *run) checkMasters(ctx context.Context) error {
	findings, err := r.masters.Compare(ctx, !r.request.GetQuick())
	if err != nil {
		return err
	}
	for _, f := range findings {
		kind := unchecked
		if f.Wrong {
			kind = inconsistent
		}
		r.summary.Found[kind]++
		finding := &api.FsckFinding{Kind: kind, Detail: strings.ToValidUTF8("master "+f.Master+": "+f.Detail, "?")}
		if err := r.send(&api.FsckReply{Finding: finding}); err != nil {
			return err
		}
	}
	return nil
}

// paths returns up to limit paths of an inode in the namespace; an empty one if it has none.
func (r *run) paths(n tree.Inode, limit int) (all [][]byte) {
	if m, bound := r.raft.State().MountByID(n.GetVolume()); bound {
		for _, p := range r.pager.Paths(n, limit) {
			all = append(all, []byte(namespace.Absolute(string(m.Path), p)))
		}
	}
	if len(all) == 0 {
		return [][]byte{nil}
	}
	return all
}

// found adds to the count of a finding's kind, and queues it. It does not block.
func (r *run) found(count int64, f *api.FsckFinding) {
	r.mu.Lock()
	defer r.mu.Unlock()
	kind := f.GetKind()
	r.summary.Found[kind] += count
	if minor := kind == degraded || kind == badReplica || kind == unchecked; minor && r.summary.GetFound()[kind] > maxListed && !r.request.GetAll() {
		return
	}
	f.Detail = strings.ToValidUTF8(f.GetDetail(), "?")
	r.queued = append(r.queued, f)
}

// flush sends what is queued. A master that has stopped leading takes workers for silent, so it fails.
func (r *run) flush(ctx context.Context) error {
	r.sending.Lock()
	defer r.sending.Unlock()
	r.mu.Lock()
	queued := r.queued
	r.queued = nil
	r.mu.Unlock()
	if !r.raft.Leading() {
		return r.raft.NotLeader()
	}
	for _, f := range queued {
		if err := r.send(&api.FsckReply{Finding: f}); err != nil {
			return err
		}
	}
	return ctx.Err()
}
