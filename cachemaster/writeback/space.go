package writeback

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
)

// The workers' disks are a buffer. Uploaded files stay there while there is free space, so that reads and
// appends need no request. When a writer runs out of space, they are released at once, and uploads do not wait.

const (
	// keepAmple is for how much longer than its timer a file keeps its segments while space is ample.
	keepAmple = 24 * time.Hour
	// shortFor is for how long space counts as short after a writer has waited for it.
	shortFor = 30 * time.Second
	// reportLife is for how long a worker's report counts, and a release counts as freeing space.
	reportLife = 5 * time.Second
)

// space is what the workers have reported. It is safe for concurrent use.
type space struct {
	shortNs, releasedNs atomic.Int64
	outgrown            *lru.Cache[uint64, time.Time] // inodes, with the time of their last report
}

func (s *space) isShort() bool { return time.Since(at(s.shortNs.Load())) < shortFor }

func (s *space) isOutgrown(n tree.Inode) bool {
	reported, _ := s.outgrown.Peek(n.ID)
	return time.Since(reported) < reportLife
}

// Hear takes what a worker says with its renewal, and completes the answer.
func (u *Uploader) Hear(t *tree.Tx, disk *api.DiskReport, reply *api.RenewReply) {
	if disk.GetOutOfSpace() {
		u.space.shortNs.Store(time.Now().UnixNano())
	}
	for _, inode := range disk.GetOutgrown() {
		u.space.outgrown.Add(inode, time.Now())
	}
	reply.Freeing = time.Since(at(u.space.releasedNs.Load())) < reportLife
	u.mu.Lock()
	defer u.mu.Unlock()
	for id, v := range u.volumes {
		record := t.Volume(id)
		v.mu.Lock()
		if v.failures < breakAfter && record.GetRounds() != nil && !record.GetSuspended() {
			reply.Uploading, reply.Freeing = append(reply.Uploading, id), reply.GetFreeing() || len(v.attempts) > 0
		}
		v.mu.Unlock()
	}
}

// closeOutgrown has the committed beginnings of files uploaded whose writers need that space.
func (v *volume) closeOutgrown(b *batch) {
	for _, id := range v.space.outgrown.Keys() {
		if n, _ := b.Inode(id); !v.space.isOutgrown(n) {
			v.space.outgrown.Remove(id)
		} else if n.GetVolume() == v.id && n.GetLinks() > 0 && n.GetSize() > 0 {
			if k := b.Key(v.id, b.Path(n.GetParent(), string(n.GetName()))); k.In(tree.Open) {
				b.close = append(b.close, k)
			}
		}
	}
}

// release frees the segments of uploaded files that nobody has open, as far as they are due.
func (v *volume) release(ctx context.Context) error {
	due := time.Now().UnixNano()
	if v.space.isShort() {
		due = math.MaxInt64
	} else if v.Ample != nil && v.Ample() {
		due -= int64(keepAmple)
	}
	for after, more := "", true; more; {
		var idle []*tree.Key
		err := v.Trees.Read(func(t *tree.Tx) error {
			seen := 0
			for k := range t.Queued(v.id, tree.Uploaded, after) {
				if k.GetDueNs() > due || seen == pageKeys {
					break
				}
				if n := t.InodeOf(k); !t.Pins(n.ID) && (!v.Trees.InUse(n) || v.space.isOutgrown(n)) {
					idle = append(idle, k)
				}
				after, seen = k.Position(), seen+1
			}
			more = seen == pageKeys
			return nil
		})
		if err == nil && len(idle) > 0 {
			v.space.releasedNs.Store(time.Now().UnixNano())
			_, err = v.step(ctx, stepsOf(api.TreeKeyStep_KIND_TIDY, idle)...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// AwaitRoom reports whether fewer than limit bytes are pending, not counting own of them. If not,
// it hurries the uploads, and waits a moment for that.
func (u *Uploader) AwaitRoom(ctx context.Context, m fsm.Mount, limit, own int64) (bool, error) {
	v, err := u.volume(m.ID)
	if err != nil {
		return false, err
	}
	poll := time.NewTimer(flushPoll)
	defer poll.Stop()
	for hurried := false; ; hurried = true {
		var pending int64
		var mark uint64
		ended := v.ended.Next()
		err := u.Trees.Read(func(t *tree.Tx) error {
			pending, mark = t.Volume(m.ID).GetPendingBytes(), t.Counter()
			return nil
		})
		if err != nil || pending-own < limit {
			return true, err
		} else if !hurried {
			v.hurryAll(mark)
		}
		select {
		case <-ended:
		case <-poll.C:
			return false, nil
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}

// hurryAll has a flush of the whole volume under way.
func (v *volume) hurryAll(mark uint64) {
	v.mu.Lock()
	for id, f := range v.flushes {
		if id.path == "" && f.pass != nil {
			mark = id.mark
		}
	}
	v.mu.Unlock()
	_, _ = v.join(flushID{mark: mark}) // with so many others it is not needed
}
