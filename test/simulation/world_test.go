package simulation

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"millrace/block"
)

// world is one cluster. The goroutine of the history changes it, while all others are blocked.
// Nobody sleeps with a lock, which would stop the virtual clock.
type world struct {
	shape
	journal

	rand    *rand.Rand // for the goroutine of the history
	raft    raft
	running sync.WaitGroup // all goroutines
	users   atomic.Int64   // reads and writes under way
	events  chan string    // what is happening at this moment, for a fault that waits for it

	// The goroutine of the history alone uses these.
	agenda  []remedy
	harmed  map[replicaID]bool
	large   bool
	flipped bool
	joined  int // workers
	backups []backup
	buffer  []byte // for audits

	mu      sync.Mutex // taken after raft.mu
	noise   *rand.Rand // for delays and losses, which are drawn in no fixed order
	workers []*worker
	term    *term
	copies  int
	stormy  bool
	victim  *worker // if it is not nil, the users of all other workers must be served promptly
	cuts    map[link]int
	calls   map[*call]bool
	changed chan struct{} // closed and replaced when processes or links have changed
}

// shape is what a seed decides before a history begins.
type shape struct {
	Workers, Domains int
	Copies           []int // that it may be set to
	Harm             harm
	Storm, Death     bool
	Latency, Fsync   time.Duration // at most, in good weather
	Loss             float64       // of messages, in a storm
	EncodeAfter      time.Duration // 0: never
	Bandwidth        int64         // of repairs; 0: no limit
}

// harm is what may happen to the bytes that disks have synced.
type harm string

const (
	noHarm   harm = "none"
	oneDisk  harm = "one disk until it is repaired"
	anyDisks harm = "beyond the promise"
)

func drawShape(r *rand.Rand, workers int) shape {
	s := shape{
		Workers: workers, Domains: workers, Copies: []int{2, 3, 3}, Harm: oneOf(r, noHarm, oneDisk, oneDisk, oneDisk, anyDisks),
		Storm: r.IntN(5) > 0, Loss: oneOf(r, 0, 0, 0.005, 0.03),
		Latency: oneOf(r, time.Millisecond, 20*time.Millisecond), Fsync: oneOf(r, 5*time.Millisecond, 100*time.Millisecond),
	}
	if s.Death = !s.Storm || r.IntN(8) == 0; workers > 2 && r.IntN(3) == 0 {
		s.Domains = 2 + r.IntN(workers-2)
	}
	if s.Harm != oneDisk {
		s.Copies = append(s.Copies, 1)
	}
	return s
}

func newWorld(seed uint64, s scale, empty *bbolt.Tx) *world {
	r := rand.New(rand.NewPCG(seed, 0))
	w := &world{
		shape: drawShape(r, oneOf(r, s.workers...)), large: s.large, rand: r, noise: rand.New(rand.NewPCG(seed, 1)), events: make(chan string),
		buffer: make([]byte, 2*block.MaxRecord), harmed: map[replicaID]bool{}, cuts: map[link]int{}, calls: map[*call]bool{}, changed: make(chan struct{}),
	}
	if s.encodes {
		w.EncodeAfter, w.Domains = oneOf(r, time.Second, 4*time.Second), max(w.Domains, block.Shards)
	}
	if s.shape != nil {
		w.shape = *s.shape
	}
	w.began, w.copies = time.Now(), oneOf(r, w.Copies...)
	w.note("%+v, copies=%d", w.shape, w.copies)
	w.raft.init(w, empty)
	w.elect()
	for i := range w.Workers {
		w.addWorker(fmt.Sprint("d", i%w.Domains))
	}
	return w
}

func oneOf[T any](r *rand.Rand, all ...T) T { return all[r.IntN(len(all))] }

func upTo(r *rand.Rand, most time.Duration) time.Duration {
	return time.Duration(1 + r.Int64N(int64(most)))
}

func (w *world) chance(p float64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return p > 0 && w.noise.Float64() < p
}

// delay returns how long something takes that usually takes up to most, and whether it gets lost.
func (w *world) delay(most time.Duration) (_ time.Duration, lost bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stormy && w.noise.Float64() < w.Loss {
		most = 4 * time.Second
	}
	return upTo(w.noise, most), w.stormy && w.noise.Float64() < w.Loss
}

// happens tells a fault that waits of an event.
func (w *world) happens(event string) {
	select {
	case w.events <- event:
	default:
	}
}

// process is one run of a worker, or one term of a leader.
type process struct {
	host string
	life context.Context
	end  context.CancelFunc

	// world.mu guards these.
	paused bool
	dark   bool // it has died with its host, so nothing tells its peers
}

func newProcess(host string) *process {
	p := &process{host: host}
	p.life, p.end = context.WithCancel(context.Background())
	return p
}

func (p *process) alive() bool { return p.life.Err() == nil }

// awake waits while a process is paused. It fails if that is dead.
func (w *world) awake(p *process) error {
	return w.await(p.life, func() bool { return !p.paused })
}

// await waits until something holds of processes and links.
func (w *world) await(ctx context.Context, holds func() bool) error {
	for {
		w.mu.Lock()
		ok, changed := holds(), w.changed
		if w.mu.Unlock(); ok || ctx.Err() != nil {
			return ctx.Err()
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// change changes processes or links, and has everybody notice.
func (w *world) change(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
	for c := range w.calls {
		c.watch()
	}
	for _, k := range w.workers {
		if w.connected(k.run.process, w.term.process) && k.run.alive() && !k.left {
			k.silent, k.unheard = time.Time{}, false
		} else if k.silent.IsZero() {
			k.silent = time.Now()
		}
	}
	close(w.changed)
	w.changed = make(chan struct{})
}

// journal is the history of a world, and its first failure.
type journal struct {
	began time.Time

	notesMu sync.Mutex
	notes   []note
	failure string
}

// note is formatted only if it is printed, so its arguments must not change.
type note struct {
	at     time.Duration
	format string
	args   []any
}

func (j *journal) note(format string, args ...any) {
	j.notesMu.Lock()
	defer j.notesMu.Unlock()
	if j.failure == "" {
		j.notes = append(j.notes, note{time.Since(j.began), format, args})
	}
}

func (j *journal) fail(format string, args ...any) {
	j.notesMu.Lock()
	defer j.notesMu.Unlock()
	if j.failure == "" {
		j.failure = fmt.Sprintf("at %.3f s: ", time.Since(j.began).Seconds()) + fmt.Sprintf(format, args...)
	}
}

func (j *journal) failed() bool {
	j.notesMu.Lock()
	defer j.notesMu.Unlock()
	return j.failure != ""
}

func (j *journal) history() string {
	var b strings.Builder
	for _, n := range j.notes {
		fmt.Fprintf(&b, "%8.3f %s\n", n.at.Seconds(), fmt.Sprintf(n.format, n.args...))
	}
	return b.String()
}

// logger notes what a process logs.
func (j *journal) logger(host string) *slog.Logger {
	return slog.New(logHandler{slog.DiscardHandler, j, host})
}

type logHandler struct {
	slog.Handler

	to   *journal
	host string
}

func (logHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h logHandler) Handle(_ context.Context, r slog.Record) error {
	var attrs []slog.Attr
	for a := range r.Attrs {
		attrs = append(attrs, a)
	}
	h.to.note("%s logs: %s %v", h.host, r.Message, attrs)
	return nil
}
