package s3

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/fairshare"
)

const (
	defaultUploads       = 1024
	defaultUploadTimeout = 6 * time.Hour
	// maxParts and leastPart are S3's bounds. The last part may be smaller.
	maxParts  = 10_000
	leastPart = 5 << 20
	// maxUploadBytes bounds the parts of an upload together, repeated ones included.
	maxUploadBytes = block.MaxWritten
	// maxHeldParts is the limit of parts that all users share. Each takes some 200 bytes of memory.
	maxHeldParts = 1 << 20
	// maxEnded is how many completions are remembered for clients that repeat them.
	maxEnded = 8192
)

// upload is a multipart upload. Each part that arrives is written to a range of the draft that no
// other has, so that a part that fails or comes twice damages nothing.
type upload struct {
	account         *access.Account // as whom it is written
	id, bucket, key string
	user            string // whose slot it holds
	at              place
	began           time.Time
	algorithm       checksum // of all parts; empty if the client named none
	sumType         string
	cancel          context.CancelFunc // that of w
	// open opens another writer of the key, which ends with w.
	open func(client.WriteOptions) (*client.Writer, error)

	// The rest is guarded by uploads.mu.
	w          *client.Writer // nil once the upload takes no more parts
	parts      map[int]storedPart
	end        int64 // of the ranges that were given out
	arriving   int   // parts
	used       time.Time
	completion *completion
}

// storedPart is a part that has arrived whole.
type storedPart struct {
	block.Extent
	etag string // its MD5 sum, in quotes
	sum  sumValue
	at   time.Time
}

// uploads are the multipart uploads of this process.
type uploads struct {
	slots   *fairshare.Slots // one for each of open
	parts   *fairshare.Slots // one for each part that is stored or arriving
	timeout time.Duration
	commits sync.WaitGroup

	mu    sync.Mutex
	open  map[string]*upload // by ID, until their commits have ended
	ended *lru.Cache[string, *upload]
}

func newUploads(most int, timeout time.Duration) *uploads {
	ended, _ := lru.New[string, *upload](maxEnded) // fails for a size below one only
	return &uploads{slots: fairshare.New(most), parts: fairshare.New(maxHeldParts), timeout: timeout, open: map[string]*upload{}, ended: ended}
}

func noSuchUpload(id string) error {
	return &apiError{
		status: http.StatusNotFound, code: "NoSuchUpload", details: []detail{{"UploadId", id}},
		message: "The specified multipart upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed.",
	}
}

func tooMany(what string) error {
	return &apiError{
		status: http.StatusServiceUnavailable, code: "SlowDown",
		message: "The gateway holds as many " + what + ". Complete or abort some uploads.",
	}
}

func (t *uploads) add(u *upload) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.slots.TryAcquire(u.user) {
		return tooMany("multipart uploads as gateway.s3.max_uploads allows")
	}
	u.parts, u.used = map[int]storedPart{}, time.Now()
	t.open[u.id] = u
	return nil
}

// find returns an upload that is open or was completed lately; nil if there is none.
func (t *uploads) find(id string) *upload {
	t.mu.Lock()
	defer t.mu.Unlock()
	if u, ok := t.ended.Peek(id); ok {
		return u
	}
	return t.open[id]
}

func (t *uploads) all() []*upload {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.open))
}

// reserve returns where a part is to be written. Unless it fails, arrived must follow.
func (t *uploads) reserve(u *upload, size int64) (*client.Writer, block.Extent, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := block.Extent{Offset: u.end, Length: size}
	switch {
	case u.w == nil:
		return nil, e, noSuchUpload(u.id)
	case e.End() > maxUploadBytes:
		return nil, e, tooLarge(e.End(), maxUploadBytes)
	case !t.parts.TryAcquire(u.user):
		return nil, e, tooMany("parts as it can")
	}
	u.end = e.End()
	u.arriving++
	return u.w, e, nil
}

// arrived makes p the part with a number, unless it has failed. It returns what to answer.
func (t *uploads) arrived(u *upload, number int, p storedPart, failure error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	u.arriving--
	u.used = time.Now()
	if _, again := u.parts[number]; again || failure != nil || u.w == nil {
		t.parts.Release(u.user)
	}
	if u.w == nil {
		return noSuchUpload(u.id)
	}
	if failure == nil {
		u.parts[number] = p
	}
	return failure
}

// state returns the parts of an upload that takes more, or else its completion if it has one.
func (t *uploads) state(u *upload) (map[int]storedPart, *completion) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(u.parts), u.completion
}

// seal has an upload take no more parts, and hands over its writer. The caller holds t.mu.
func (t *uploads) seal(u *upload) *client.Writer {
	w := u.w
	for range u.parts {
		t.parts.Release(u.user)
	}
	u.w, u.parts = nil, nil
	return w
}

// complete begins a completion, unless the upload has one or was aborted. The commit continues if
// the client disconnects, since it will retry.
func (t *uploads) complete(u *upload, c *completion, commit func(*client.Writer)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w := t.seal(u); w != nil {
		u.completion = c
		t.commits.Go(func() {
			defer close(c.done)
			commit(w)
			u.cancel()
			t.mu.Lock()
			defer t.mu.Unlock()
			delete(t.open, u.id)
			t.slots.Release(u.user)
			t.ended.Add(u.id, u)
		})
	}
}

// abort discards an upload that is not being completed, and reports whether it did.
func (t *uploads) abort(u *upload, onlyExpired bool) bool {
	t.mu.Lock()
	if u.w == nil || onlyExpired && (u.arriving > 0 || time.Since(u.used) < t.timeout) {
		t.mu.Unlock()
		return false
	}
	w := t.seal(u)
	delete(t.open, u.id)
	t.slots.Release(u.user)
	t.mu.Unlock()
	u.cancel()
	w.Abort()
	return true
}

// expire aborts abandoned uploads, until ctx ends.
func (t *uploads) expire(ctx context.Context) {
	tick := time.NewTicker(min(t.timeout/4, time.Minute))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for _, u := range t.all() {
			t.abort(u, true)
		}
	}
}

// close ends all uploads, after the last request.
func (t *uploads) close() {
	for _, u := range t.all() {
		u.cancel()
		t.commits.Go(func() { t.abort(u, false) })
	}
	t.commits.Wait()
}
