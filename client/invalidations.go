package client

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/leader"
	"millrace/internal/retry"
)

const (
	// streamSilence is how long a master may be silent before the log is followed at another one.
	streamSilence = 2 * time.Second
	// subscriberPause bounds the pause between two streams of a client that takes direct
	// invalidations: a new leader waits only 2 s for it.
	subscriberPause = 250 * time.Millisecond
)

// Notice is an invalidation: it says where the under-stores may have changed. Answers about
// these paths that were requested before it arrived are outdated, and so are the lists of
// the directories above them.
type Notice struct {
	// Paths are single files or directories.
	Paths []string
	// Trees are paths with all that is below them; "/" after invalidations were missed.
	Trees []string
	// Direct says that a change by another client waits for this invalidation. Others may also
	// be about this client's own changes.
	Direct bool
	// Rebound says of a direct one that an under-store at one of the Trees was bound or unbound, or has
	// got options that change its entries.
	Rebound bool
}

// OnNotice calls f with each invalidation, until stop is called. It is for programs that
// cache entries or lists; Open and Known need no such help. f is called by one goroutine at
// a time. It may use the client, except for OnNotice, stop and Close. An invalidation is
// acknowledged, and the next one delivered, when f has returned. If the client has a
// Config.Name, the changes of other clients wait for that.
func (c *Client) OnNotice(f func(Notice)) (stop func()) {
	n := c.invalidations
	n.notifying.Lock()
	defer n.notifying.Unlock()
	n.listeners = append(n.listeners, &f)
	return func() {
		n.notifying.Lock()
		defer n.notifying.Unlock()
		n.listeners = slices.DeleteFunc(n.listeners, func(l *func(Notice)) bool { return l == &f })
	}
}

// invalidations follows the masters' log of changes. A client with a name does so at the leader,
// which also sends it direct invalidations.
type invalidations struct {
	id, name   string // of the client
	subscriber string // id if the client takes direct invalidations, else empty
	masters    *leader.Masters
	entries    *entryCache
	log        *slog.Logger
	index      uint64 // of the last one that was handled; only run uses it

	notifying sync.Mutex
	listeners []*func(Notice)
}

// apply expires the cached entries that n covers.
func (v *invalidations) apply(index uint64, n Notice) {
	v.masters.SawIndex(index) // first: the leader answers later questions only with the invalidation applied
	v.entries.invalidated.Add(n.Paths, n.Trees)
}

// run follows the log until ctx ends, at one master after the other.
func (v *invalidations) run(ctx context.Context) {
	var backoff retry.Backoff
	if v.subscriber != "" {
		backoff.Max = subscriberPause
	}
	for addr := v.masters.After(""); ; {
		var leads string
		err := v.masters.At(ctx, addr, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
			leads, err = v.followAt(ctx, addr, cc, backoff.Reset)
			return err
		})
		addr = cmp.Or(leads, v.masters.After(addr))
		if !backoff.Wait(ctx, nil) {
			return
		}
		v.log.LogAttrs(ctx, slog.LevelDebug, "stream of invalidations ended", slog.Any("error", err))
	}
}

// followAt reads one stream, and calls alive at each message. It returns when the stream ends, or
// with the address of the leader if the client is to go there.
func (v *invalidations) followAt(ctx context.Context, addr string, cc *grpc.ClientConn, alive func()) (leads string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(streamSilence, func() {
		if v.masters.After(addr) != addr {
			cancel()
		}
	})
	defer silence.Stop()
	stream, err := api.NewNoticeServiceClient(cc).Follow(ctx)
	if err != nil {
		return "", err
	}
	err = stream.Send(&api.FollowRequest{HeardIndex: v.index, Id: v.id, Name: strings.ToValidUTF8(v.name, "?"), TakesDirect: v.subscriber != ""})
	for err == nil {
		var reply *api.FollowReply
		if reply, err = stream.Recv(); err != nil {
			break
		}
		silence.Stop()
		alive()
		if reply.GetIndex() > v.index || reply.GetDirect() > 0 {
			v.receive(reply)
			err = stream.Send(&api.FollowRequest{HeardIndex: v.index, HeardDirect: reply.GetDirect()})
		}
		if reply.GetLeaderElsewhere() && v.subscriber != "" {
			if leads = v.masters.Leader(ctx); leads != "" && leads != addr {
				return leads, nil
			}
		}
		silence.Reset(streamSilence)
	}
	return "", err
}

func (v *invalidations) receive(r *api.FollowReply) {
	n := Notice{Paths: pathTexts(r.GetPaths()), Trees: pathTexts(r.GetTrees()), Direct: r.GetDirect() > 0, Rebound: r.GetRebound()}
	v.apply(r.GetIndex(), n)
	v.notifying.Lock()
	defer v.notifying.Unlock()
	for _, f := range v.listeners {
		(*f)(n)
	}
	v.index = max(v.index, r.GetIndex()) // a direct one has none
}

func pathTexts(paths [][]byte) []string {
	out := make([]string, len(paths))
	for i, p := range paths {
		out[i] = string(p)
	}
	return out
}
