package writes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/prometheus/client_golang/prometheus"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/sender"
	"millrace/durable"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/gopool"
	"millrace/internal/wait"
	"millrace/ufs"
)

const (
	maxInMemory    = 256     // small files whose commits are under way
	maxOutcomes    = 1 << 14 // that are remembered for a writer who asks again
	maxFailure     = 2048    // bytes of its text
	idleGoroutines = 64
	// answerWithin is how long a request waits for a commit before it is answered as pending.
	answerWithin = time.Second
	// spacePause is the same for a request that waits for space.
	spacePause = 50 * time.Millisecond
	// A draft is discarded when its writer was silent for idleLife, or for recoveredLife
	// after the worker's start.
	idleLife      = 10 * time.Minute
	recoveredLife = 2 * time.Minute
)

var (
	errPending    = errors.New("not done yet")
	errDiscarded  = errs.E(errs.Unavailable, "", "", errors.New("the draft was discarded"))
	errGivenUp    = errs.E(errs.Unavailable, "", "", errors.New("its writer has ended, or has failed to write, before the file was closed"))
	errClosed     = errs.E(errs.Unavailable, "", "", errors.New("it was closed while its worker or the masters were unreachable"))
	errWriterGone = errs.E(errs.Unavailable, "", "", errors.New("its writer was not heard of any more before the file was closed"))

	errNoSpareSpace = errs.E(errs.NoSpace, "", "", errors.New("half of the space for drafts is taken"))
)

// Host is what writes need of their worker. Commits wait for other mounts only if it is a Leader too.
type Host interface {
	Leader

	// Store opens the under-store of a mount, until release is called.
	Store(ctx context.Context, mount uint64) (s ufs.Store, release func(), err error)
	// Target returns where the file at a path is written, if that is in a writable mount of this ID.
	Target(mount uint64, path string) (Target, error)
	// Reader reads a version through the cache, or from the cache alone.
	Reader(ctx context.Context, t *block.Ticket, cachedOnly bool) io.ReaderAt
	// Adopt makes a local file, whose pages have crcs, the cached bytes of a version.
	Adopt(ctx context.Context, t *block.Ticket, name string, crcs []uint32) error
	// Fill caches the pages of a version that can be read from content.
	Fill(ctx context.Context, t *block.Ticket, content io.ReaderAt) error
	// LoadLater has a version cached when it has settled.
	LoadLater(t *block.Ticket)
}

// Target is where a file is written.
type Target struct {
	Mount *api.UFSMount // may be nil for a read or a discard that concerns the recovery directory
	Path  string        // below the mount
}

func (t Target) ticket(tag string, length int64) *block.Ticket {
	k := &block.Ticket{
		MountID: t.Mount.GetId(), Path: t.Path, Tag: tag, Length: length, BlockSize: t.Mount.GetBlockSize(),
		Unsettled: !ufs.SettledByTag(t.Mount.GetUri(), tag),
	}
	k.FileID = k.Derive()
	return k
}

// request is what a writer asks. Each one says all that is known of the file, so that a
// draft on the disk needs to keep nothing but its bytes.
type request struct {
	*api.DraftRequest

	to Target
}

func (r request) base() *block.Ticket { return r.to.ticket(string(r.GetTag()), r.GetBaseLength()) }

// CheckBounds refuses a request whose ID or numbers are not valid, whatever its under-store is.
func CheckBounds(r *api.DraftRequest, data []byte) error {
	inFile := func(n int64) bool { return n >= 0 && n <= block.MaxWritten }
	switch {
	case !durable.ValidID(r.GetId()):
		return fmt.Errorf("%.80q is no ID of a draft", r.GetId())
	case !inFile(r.GetOffset()) || !inFile(r.GetOffset()+int64(len(data))) || !inFile(r.GetBaseLength()):
		return fmt.Errorf("%d bytes at %d, on a base of %d, are not within a file's bounds", len(data), r.GetOffset(), r.GetBaseLength())
	case r.GetLength() < 0 || r.GetLength() > blockio.MaxWriteData:
		return fmt.Errorf("a read of %d bytes", r.GetLength())
	}
	return nil
}

func (r request) validate(data []byte) error {
	if err := CheckBounds(r.DraftRequest, data); err != nil || r.to.Mount == nil {
		return err
	}
	return r.base().Validate()
}

// outcome is how a draft has ended.
type outcome struct {
	entry *api.Entry
	part  *api.S3Reply // in place of entry, if the draft was a part of a client's upload
	err   error
}

// Service takes the writes of one worker. It is safe for concurrent use.
type Service struct {
	host     Host
	disk     *durable.Store
	sender   *sender.Sender
	log      *slog.Logger
	metrics  *metrics
	notifier *notifier
	recovery recovery
	limits   limits
	left     []*draft // by the last run
	// spareSpace is up to where the disk may be filled by writes that their sender can do
	// without, and by files of the recovery directory that others need the space of.
	spareSpace int64

	buffers  sync.Pool    // *[blockio.MaxWriteData]byte
	inMemory atomic.Int32 // those that are in use
	hung     atomic.Int32 // those whose commits were given up, and still do not end
	freeing  atomic.Int32 // drafts that are about to give their space back
	running  *gopool.Pool

	mu       sync.Mutex
	stopped  bool
	drafts   map[string]*draft
	outcomes *lru.Cache[string, outcome]
}

// New makes a service with the drafts that the last run left. A commit fails when it has
// made no progress for stall.
func New(disk durable.Config, stall time.Duration, host Host, log *slog.Logger, reg prometheus.Registerer) (*Service, error) {
	s := &Service{
		host: host, sender: senderOf(host, stall), log: log, notifier: newNotifier(host), running: gopool.New(idleGoroutines),
		buffers: sync.Pool{New: func() any { return new([blockio.MaxWriteData]byte) }},
		drafts:  make(map[string]*draft), limits: newLimits(), spareSpace: disk.Capacity / 2,
		recovery: recovery{log: log, files: make(map[string]*kept)},
	}
	s.outcomes, _ = lru.New[string, outcome](maxOutcomes) // fails for a size below one only
	var left []*durable.Draft
	s.disk, left = durable.Open(disk)
	for _, f := range left {
		state := f.State()
		if state.Kept {
			s.recover(f)
			continue
		}
		d := s.newDraft(state.ID, nil)
		d.adopt(f, parseNote(state.Note))
		s.left = append(s.left, d)
		d.expires.Extend(recoveredLife) // also of a lost one, which may have been committed
	}
	var err error
	s.metrics, err = newMetrics(s, disk.Capacity, reg)
	return s, err
}

// Run manages the drafts until ctx ends, and then leaves them to the next run.
func (s *Service) Run(ctx context.Context) {
	s.running.Do(func() { s.notifier.run(ctx) })
	s.running.Do(func() { s.tendRecovery(ctx) })
	s.running.Do(func() { s.retryKept(ctx) })
	s.running.Do(func() {
		for _, d := range s.left {
			if ctx.Err() == nil {
				d.tidy(ctx)
			}
		}
	})
	for wait.For(ctx, time.Second) == nil {
		var hung int32
		for _, d := range s.all() {
			if d.inMemory.Load() && d.givenUp() != nil {
				hung++
			}
			d.watch()
		}
		s.hung.Store(hung)
	}
	s.mu.Lock()
	s.stopped = true
	s.mu.Unlock()
	for _, d := range s.all() {
		d.transfer.Cancel(sender.ErrStopping)
	}
	s.running.Stop()
	s.running.Wait()
	for _, d := range s.all() {
		d.close()
	}
	s.recovery.close()
}

func (s *Service) all() []*draft {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.drafts))
}

// start runs f in a goroutine that Run waits for, unless that is over.
func (s *Service) start(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.stopped {
		s.running.Do(f)
	}
	return !s.stopped
}

// Do answers a request whose sender may write to the target. A failure that is final is
// in the reply; after an error the request may be repeated.
func (s *Service) Do(ctx context.Context, to Target, in *api.DraftRequest, data []byte) (*api.DraftReply, error) {
	r, reply := request{in, to}, &api.DraftReply{}
	if err := r.validate(data); err != nil {
		return nil, errs.E(errs.Invalid, "", "", err)
	}
	switch err := s.do(ctx, r, data, reply); {
	case err == nil:
	case errors.Is(err, errPending):
		reply.Pending = true
	case errors.Is(err, sender.ErrStopping), ctx.Err() != nil:
		return nil, err
	default:
		failure := Failure(err)
		failure.Entry = reply.GetEntry() // if all that has failed was to tell the leader
		return failure, nil
	}
	reply.NowMs = time.Now().UnixMilli()
	return reply, nil
}

// Failure returns the reply to a request that has failed for good.
func Failure(err error) *api.DraftReply {
	text := []byte(err.Error())
	return &api.DraftReply{NowMs: time.Now().UnixMilli(), Failure: text[:min(len(text), maxFailure)], Kind: uint32(errs.KindOf(err))}
}

func (s *Service) do(ctx context.Context, r request, data []byte, reply *api.DraftReply) (err error) {
	if r.GetRecoveryId() != "" && r.GetOp() != api.DraftOp_DRAFT_OP_COMMIT {
		return s.onKept(ctx, r, reply)
	}
	switch r.GetOp() {
	case api.DraftOp_DRAFT_OP_WRITE, api.DraftOp_DRAFT_OP_TRUNCATE:
		return s.change(ctx, r, data)
	case api.DraftOp_DRAFT_OP_READ:
		reply.Data = make([]byte, r.GetLength())
		return s.read(ctx, r, reply.GetData())
	case api.DraftOp_DRAFT_OP_COMMIT, api.DraftOp_DRAFT_OP_COMMIT_PART:
		o := s.commit(ctx, r, data)
		reply.Entry, reply.Part = o.entry, o.part
		return o.err
	case api.DraftOp_DRAFT_OP_KEEP:
		_, err = s.find(ctx, r.GetId(), false)
		return err
	case api.DraftOp_DRAFT_OP_DISCARD:
		return s.discard(ctx, r, data)
	default:
		return errs.E(errs.Unsupported, "", "", fmt.Errorf("%v is not known to this worker", r.GetOp()))
	}
}

// Drafts counts those that have not ended.
func (s *Service) Drafts() int { return len(s.all()) }

// Has reports whether a draft is here, or has ended here.
func (s *Service) Has(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.drafts[id] != nil || s.outcomes.Contains(id)
}

// find returns a draft that has not ended, and notes that its writer is there.
func (s *Service) find(ctx context.Context, id string, create bool) (*draft, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.drafts[id]
	switch {
	case s.stopped:
		return nil, sender.ErrStopping
	case d != nil:
	case !create || s.outcomes.Contains(id):
		return nil, durable.ErrLost
	default:
		share, err := s.limits.admit(fairshare.UserIn(ctx))
		if err != nil {
			return nil, err
		}
		d = s.newDraft(id, share)
	}
	d.expires.Extend(idleLife)
	return d, nil
}

func (s *Service) change(ctx context.Context, r request, data []byte) error {
	d, err := s.find(ctx, r.GetId(), r.GetNumber() == 1)
	if err != nil {
		return err
	}
	if r.GetSpare() && s.disk.Used()+int64(len(data)) > s.spareSpace {
		return errNoSpareSpace
	}
	return s.changeMakingSpace(ctx, d, r, data)
}

// discard ends a draft. A writer that wants it kept is answered when it is, or after a moment.
func (s *Service) discard(ctx context.Context, r request, data []byte) error {
	d, err := s.find(ctx, r.GetId(), true) // so that a request which it overtook finds it ended
	if err != nil {
		return err
	}
	if !r.GetRecover() {
		d.discard(errDiscarded, nil)
		return nil
	}
	if !d.ending.Load() {
		if last := d.last.Load(); last != nil {
			r.to = last.to
		}
		d.last.Store(&r) // it has the latest attributes
		if r.GetCommit() != nil && r.to.Mount != nil {
			d.discard(errClosed, slices.Clone(data))
		} else {
			d.discard(errGivenUp, slices.Clone(data))
		}
	}
	d.transfer.Cancel(errGivenUp)
	select {
	case <-d.done:
	case <-ctx.Done():
	case <-time.After(answerWithin):
	}
	return nil
}

func (s *Service) read(ctx context.Context, r request, p []byte) error {
	base := s.host.Reader(ctx, r.base(), false)
	if r.GetNumber() == 0 {
		_, err := base.ReadAt(p, r.GetOffset())
		return err
	}
	d, err := s.find(ctx, r.GetId(), false)
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := errors.Join(d.open(), d.has(r.GetNumber())); err != nil {
		return err
	}
	return d.file.Read(p, r.GetOffset(), base)
}
