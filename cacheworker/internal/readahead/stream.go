package readahead

import (
	"sync"
	"time"

	"millrace/block"
)

const (
	// maxStreams bounds the readers of one file that are told apart.
	maxStreams = 16
	// A kernel that reads ahead itself sends a few large requests at once, which arrive out of
	// order: such a read is in sequence if it begins at most slackReads of its own lengths from
	// where it was expected. Small reads come from programs that read here and there, or one by one.
	slackReads = 4
	largeRead  = 64 << 10
	// faultReach is how far apart page faults in a mapped file may be, and still seem to be in sequence:
	// the kernel reads around each.
	faultReach = 4 << 20
	// minStreak is how many reads in sequence make a sequential reader.
	minStreak = 2
	// maxWaste is how many bytes may be fetched in vain for each one that was read.
	maxWaste = 2
	// firstRequests is the size of requests until a reader has read four times as much.
	firstRequests = 1 << 20
)

// Source is where the bytes of a file come from.
type Source interface {
	// Window returns how many concurrent requests are useful, or 0 if read-ahead is off, and
	// which fraction of the file's blocks this worker owns.
	Window() (requests int, owned float64)
	// NextOwned returns where the first block of this worker begins, at or after a block's start.
	NextOwned(off int64) int64
	// Has reports whether all of e is cached.
	Has(e block.Extent) bool
}

// File has the readers of one file. It is safe for concurrent use.
type File struct {
	tracker *Tracker
	id      block.FileID
	geo     block.Geometry
	users   int // guarded by the tracker's lock

	mu      sync.Mutex
	streams []stream
	clock   uint64           // counts reads
	misses  map[int64]misses // by the offset of their block
	filled  int64            // bytes that were fetched for random readers and not read yet
}

// stream is where one reader is.
type stream struct {
	first, last uint64 // the clock at its reads
	streak      int    // reads in sequence
	start, next int64  // where it began, and where it would go on
	resume      int64  // where it would come back from the blocks of other workers
	read        int64  // bytes
	longest     int64  // of its reads
	waited      bool   // for a fetch, since its window last moved
	gaps        int64  // bytes that it has skipped lately, less half of those read; above 0 it is not sequential
	fillsIn     bool   // it skips what was read earlier, which its kernel still has

	window  int64     // bytes ahead of the reader
	ahead   int64     // what lies before was planned
	ceiling int64     // of the window, once read-ahead was lost; else 0
	replan  int64     // before it, nothing is planned a second time
	unused  int64     // bytes that were fetched for it and not read yet
	counted time.Time // the census that has counted it
}

// take enters a read.
func (s *stream) take(e block.Extent, found Outcome, from Source) {
	if found == Miss && e.Offset > s.next && s.next >= s.ahead && !s.fillsIn {
		s.fillsIn = from.Has(block.Extent{Offset: s.next, Length: e.Offset - s.next})
	}
	next := max(s.next, e.End())
	s.longest = max(s.longest, e.Length)
	s.gaps = min(max(s.gaps+next-s.next-e.Length*3/2, -faultReach), faultReach)
	s.next, s.streak, s.read, s.waited = next, s.streak+1, s.read+e.Length, s.waited || found != Hit
}

// near reports whether a read at off may be one of s. A stream with gaps stays one, or else each
// of its runs would get a window of its own. So does one whose kernel cuts a request short at a gap.
func (s *stream) near(off, slack int64) bool {
	if s.gaps > 0 && s.read >= firstRequests {
		slack = max(slack, faultReach)
	} else if s.longest >= largeRead {
		slack = max(slack, min(s.longest*slackReads, faultReach))
	}
	return off >= s.next-slack && off <= s.next+slack
}

// Plan is what to fetch ahead of a reader. It is often empty, since it comes in large pieces.
type Plan struct {
	block.Extent

	RequestSize int64 // smaller at first, so that the window is fetched in parallel
	Fill        bool  // it is the block of a random reader, which is worth free space only
	stream      uint64
}

// Outcome is what a read has found.
type Outcome int

// The outcomes.
const (
	Hit      Outcome = iota
	InFlight         // it waits for fetches that were under way
	Miss             // it had to start one
)

// Note tells of a read of e.
func (f *File) Note(e block.Extent, found Outcome, from Source) Plan {
	if f.tracker.cfg.Max == 0 {
		return Plan{}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clock++
	s := f.streamOf(e)
	unused := &s.unused
	if s.unused == 0 && found != Miss {
		unused = &f.filled
	}
	if used := min(*unused, e.Length); used > 0 {
		*unused -= used
		f.tracker.Used.Add(used)
	}
	separate := e.Offset != s.next || s.read == 0
	s.last = f.clock
	s.take(e, found, from)
	if found == Miss && separate {
		if b, fill := f.missed(e.Offset); fill {
			if requests, _ := from.Window(); requests > 0 {
				return Plan{Extent: b, RequestSize: f.tracker.cfg.RequestSize, Fill: true}
			}
		}
	}
	if s.streak < minStreak {
		return Plan{}
	}
	return f.advance(s, e, found, from)
}

// advance moves the window of a sequential reader that has read e.
func (f *File) advance(s *stream, e block.Extent, found Outcome, from Source) Plan {
	if e.End() == s.next && s.next%f.geo.BlockSize == 0 {
		s.resume = from.NextOwned(s.next)
	}
	if found == Miss && e.End() <= s.ahead && s.next >= s.replan {
		// What was planned is gone, as under a small quota, or was left to a worker that has failed.
		if s.window > baseWindow {
			s.ceiling = max(s.window/2, baseWindow)
		}
		s.ahead, s.replan = s.next, s.next+min(s.window, baseWindow)/2
	}
	start := max(s.ahead, s.next)
	if step := f.requestSize(s); start >= f.geo.Length || s.window > step && start-s.next > s.window-step {
		return Plan{} // enough is under way
	}
	s.window, s.waited = f.window(s, from), false
	size := f.requestSize(s)
	end := f.planEnd(start, s.next+s.window, size)
	if s.window <= 0 || end <= start {
		return Plan{}
	}
	s.ahead = end
	return Plan{Offset: start, Length: end - start, RequestSize: size, stream: s.first}
}

// planEnd rounds the end of a plan up to a page, whose rest would be fetched anyway, and then down to whole requests.
func (f *File) planEnd(start, end, requestSize int64) int64 {
	start, end = roundUp(start), min(roundUp(end), f.geo.Length)
	switch {
	case end == f.geo.Length || end-start < requestSize:
		return end
	case requestSize == f.tracker.cfg.RequestSize:
		return end - end%requestSize // aligned, or the fetches of a cached copy would be split
	default:
		return end - (end-start)%requestSize
	}
}

// window returns how far to be ahead of a reader now.
func (f *File) window(s *stream, from Source) int64 {
	requests, owned := from.Window()
	if requests == 0 || s.gaps > 0 && !s.fillsIn {
		return 0
	}
	var extra int64
	if owned < 1 { // the window moves only while the reader is in one of this worker's blocks
		extra = f.geo.BlockSize
	}
	limit := int64(float64(f.tracker.limit(s, requests, extra)) / owned)
	if s.ceiling > 0 {
		limit = min(limit, s.ceiling)
	}
	if !s.waited {
		limit = min(limit, max(s.window, baseWindow))
	}
	skipped := max(s.next-s.start-s.read, 0)
	window := min(limit, f.tracker.cfg.Max, maxWaste*s.read-skipped)
	// A reader that jumps, as one of some columns of a table does, is expected to stop where its
	// earlier runs did.
	if run := f.shortestRun(s); run > 0 {
		window = min(window, max(run-s.read, s.read-run, s.read/4))
	}
	return window
}

// shortestRun returns the fewest bytes of the sequential runs that ended before s began and left
// read-ahead unused; 0 if there is none.
func (f *File) shortestRun(s *stream) (n int64) {
	for i := range f.streams {
		if o := &f.streams[i]; o.last < s.first && o.unused > 0 && (n == 0 || o.read < n) {
			n = o.read
		}
	}
	return n
}

// requestSize returns in which steps a reader's window moves. The window grows with what has
// arrived, so the first requests are short: on a slow connection, long ones would hold it back.
func (f *File) requestSize(s *stream) int64 {
	size := min(s.window/2, max(s.read/4, firstRequests), f.tracker.cfg.RequestSize)
	return max(size/block.PageSize, 1) * block.PageSize
}

func roundUp(off int64) int64 { return (off + block.PageSize - 1) / block.PageSize * block.PageSize }

// Fetching says that n bytes of a plan were not cached, and are being fetched.
func (f *File) Fetching(p Plan, n int64) {
	if n == 0 {
		return
	}
	f.tracker.Fetched.Add(n)
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.Fill {
		f.filled += n
	}
	for i := range f.streams {
		if s := &f.streams[i]; s.first == p.stream {
			s.unused += n
		}
	}
}

// HandedOut says that readers go on by the file's descriptor, unseen. What was fetched for them
// counts as used.
func (f *File) HandedOut() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.tracker.Used.Add(f.filled)
	f.filled = 0
	for i := range f.streams {
		f.tracker.Used.Add(f.streams[i].unused)
		f.streams[i].unused = 0
	}
}

// streamOf returns the stream that e continues, or a new one that begins with it. If there are
// many, that replaces the least recently used.
func (f *File) streamOf(e block.Extent) *stream {
	slack := e.Length
	if slack >= largeRead {
		slack *= slackReads
	}
	var near, oldest *stream
	for i := range f.streams {
		s := &f.streams[i]
		if s.next == e.Offset {
			return s
		}
		if s.resume > s.next && e.Offset >= s.resume && e.Offset <= s.resume+slack {
			s.read, s.next = s.read+s.resume-s.next, s.resume // the other workers have served those
			return s
		}
		if s.near(e.Offset, slack) {
			near = s
		}
		if oldest == nil || s.last < oldest.last {
			oldest = s
		}
	}
	if near != nil {
		return near
	}
	if len(f.streams) < maxStreams {
		f.streams = append(f.streams, stream{})
		oldest = &f.streams[len(f.streams)-1]
	}
	*oldest = stream{first: f.clock, start: e.Offset, next: e.Offset}
	if e.Offset > 0 {
		oldest.streak = -1 // its first read is in no sequence
	}
	return oldest
}
