package client

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/client/internal/retry"
	"millrace/internal/changes"
)

// noticeSilence is how long a master may be silent before the notices are followed at
// another one.
const noticeSilence = 2 * time.Second

// Notice says where the under-stores may have changed. What was asked about these
// places before it came is to be asked for again, and so are the lists of the
// directories above them.
type Notice struct {
	// Paths are single files or directories.
	Paths []string
	// Trees are paths with all that is below them; "/" after notices were missed.
	Trees []string
}

// OnNotice calls f with each notice, until stop is called. It is for who keeps entries
// or lists; Open and Known need no such help. f is called by one goroutine at a time. It
// may use the client, but for OnNotice, stop and Close. A notice counts as heard, and the
// next one comes, when f has returned.
func (c *Client) OnNotice(f func(Notice)) (stop func()) {
	n := &c.notices
	n.telling.Lock()
	defer n.telling.Unlock()
	n.listeners = append(n.listeners, &f)
	return func() {
		n.telling.Lock()
		defer n.telling.Unlock()
		n.listeners = slices.DeleteFunc(n.listeners, func(l *func(Notice)) bool { return l == &f })
	}
}

// notices is what a client has heard of the masters' log of changes.
type notices struct {
	record *changes.Timeline
	index  uint64 // of the last one; of the goroutine that follows

	telling   sync.Mutex
	listeners []*func(Notice)
}

// current reports whether the answer about a file may be used without asking again.
func (c *Client) current(e *Entry, now time.Time) bool {
	return now.Before(e.ValidUntil) && !c.notices.record.Within(e.Path, e.Asked)
}

// outdate has nothing believed that a notice covers and that was asked for until now.
func (c *Client) outdate(index uint64, n Notice) {
	c.masters.SawIndex(index) // first: the leader answers later questions only with the notice applied
	c.notices.record.Add(n.Paths, n.Trees)
}

// followNotices follows the log until ctx ends, at one master after the other. Those of
// an earlier release refuse, and are asked again since they may be upgraded.
func (c *Client) followNotices(ctx context.Context) {
	var backoff retry.Backoff
	for addr := c.masters.After(""); ; addr = c.masters.After(addr) {
		err := c.masters.At(ctx, addr, func(ctx context.Context, cc *grpc.ClientConn) error {
			return c.followAt(ctx, addr, cc, backoff.Reset)
		})
		if !backoff.Wait(ctx, nil) {
			return
		}
		c.log.LogAttrs(ctx, slog.LevelDebug, "stream of notices ended", slog.Any("error", err))
	}
}

// followAt reads one stream to its end, and calls alive at each message.
func (c *Client) followAt(ctx context.Context, addr string, cc *grpc.ClientConn, alive func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(noticeSilence, func() {
		if c.masters.After(addr) != addr {
			cancel()
		}
	})
	defer silence.Stop()
	stream, err := api.NewNoticeServiceClient(cc).Follow(ctx)
	if err != nil {
		return err
	}
	err = stream.Send(&api.FollowRequest{HeardIndex: c.notices.index, Id: c.id, Name: strings.ToValidUTF8(c.cfg.Name, "?")})
	for err == nil {
		var reply *api.FollowReply
		if reply, err = stream.Recv(); err != nil {
			break
		}
		silence.Stop()
		alive()
		if reply.GetIndex() > c.notices.index {
			c.hear(reply)
			err = stream.Send(&api.FollowRequest{HeardIndex: c.notices.index})
		}
		silence.Reset(noticeSilence)
	}
	return err
}

func (c *Client) hear(r *api.FollowReply) {
	n := Notice{Paths: pathTexts(r.GetPaths()), Trees: pathTexts(r.GetTrees())}
	c.outdate(r.GetIndex(), n)
	c.notices.telling.Lock()
	defer c.notices.telling.Unlock()
	for _, f := range c.notices.listeners {
		(*f)(n)
	}
	c.notices.index = r.GetIndex()
}

func pathTexts(paths [][]byte) []string {
	out := make([]string, len(paths))
	for i, p := range paths {
		out[i] = string(p)
	}
	return out
}
