// Package audit owns the audit log: a file of JSON lines that says who changed or loaded
// what, and who was refused.
//
// Invariants:
//   - The file is its owner's alone. It is opened for each line, so that it may be moved
//     away at any time.
//   - Its size is bounded: at 64 MiB it is renamed, and four such files are kept.
//   - It holds no token, in whichever field one was given.
//   - Nobody can fill it by being refused. Beyond a rate, refusals are counted, and the
//     next line says how many they were.
package audit

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"regexp"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"millrace/internal/redact"
)

const (
	maxFileBytes = 64 << 20
	olderFiles   = 4
	maxText      = 1024 // of each field

	refusalsPerSecond = 20
	refusalBurst      = 2000
)

// token matches a token or the secret of an S3 key, also where a message has cut it short.
// Users paste them in place of names, IDs and paths.
var token = regexp.MustCompile(`(?i)millrace_(?:join_[0-9a-f_]*|[0-9a-f]{11,})`)

// Event is one line. It never holds a secret.
type Event struct {
	Who     string `json:"who"`              // empty: nobody knows
	For     string `json:"for,omitempty"`    // the user behind a gateway
	From    string `json:"from"`             // an address, or a user of this host
	Call    string `json:"call"`             // method, operation or route
	Target  string `json:"target,omitempty"` // path, name or ID
	Refused bool   `json:"refused"`
	Error   string `json:"error,omitempty"` // why it was refused, or failed
}

type line struct {
	Time time.Time `json:"time"`
	Event

	Unlisted int `json:"unlisted_refusals,omitempty"`
}

// Log is an audit log. It is safe for concurrent use. The nil one keeps nothing.
type Log struct {
	file string
	log  *slog.Logger

	mu       sync.Mutex
	refusals *rate.Limiter
	unlisted int
}

// New returns the log in a file, which is made for the first line. A line that cannot be
// written goes to log.
func New(file string, log *slog.Logger) *Log {
	return &Log{file: file, log: log, refusals: rate.NewLimiter(refusalsPerSecond, refusalBurst)}
}

// Add appends an event.
func (l *Log) Add(e Event) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.Refused && !l.refusals.Allow() {
		l.unlisted++
		return
	}
	for _, text := range []*string{&e.Who, &e.For, &e.Call, &e.Target, &e.Error} {
		*text = token.ReplaceAllLiteralString((*text)[:min(len(*text), maxText)], redact.Mark)
	}
	if err := l.write(line{Time: time.Now().UTC(), Event: e, Unlisted: l.unlisted}); err != nil {
		l.log.Error("the audit log cannot be written", "event", e, "error", err)
		return
	}
	l.unlisted = 0
}

func (l *Log) write(v line) error {
	if info, err := os.Lstat(l.file); err == nil && info.Size() >= maxFileBytes {
		if err := l.rotate(); err != nil {
			return err
		}
	}
	f, err := os.OpenFile(l.file, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(v), f.Close())
}

func (l *Log) rotate() error {
	for i := olderFiles; i > 1; i-- {
		if err := os.Rename(fmt.Sprint(l.file, ".", i-1), fmt.Sprint(l.file, ".", i)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return os.Rename(l.file, l.file+".1")
}
