package logging

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// window is how long repeats are counted before the counts are printed.
	window = 30 * time.Second
	// infoCopies is how often the same info line is printed in a window. Such lines tell of
	// events, whose order matters. A warning or an error is printed once.
	infoCopies = 10
	// variants bounds the warnings or errors of a window that differ only in their attributes.
	variants = 50
	// maxLines bounds the lines that a window remembers. Further ones are printed.
	maxLines = 4096
)

// repeats decides which records are counted instead of printed.
type repeats struct {
	flushing sync.Mutex // lets Close wait for a flush by the timer

	mu       sync.Mutex
	timer    *time.Timer // ends the window; nil while none is open
	lines    map[string]*tally
	messages map[string]*tally
}

// tally counts the records of one line, or of one message with any attributes.
type tally struct {
	key           string // of the attribute that gets the count
	printed, held int
	last          slog.Record
	out           slog.Handler
}

// holds counts r, and reports whether it is beyond the most that are printed.
func (t *tally) holds(h *handler, r slog.Record, most int) bool {
	if t.printed < most {
		t.printed++
		return false
	}
	t.held++
	t.out, t.last = h.out, slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		// The caller may change a slice or map before the count is printed.
		if a.Value = a.Value.Resolve(); a.Value.Kind() == slog.KindAny {
			a.Value = slog.StringValue(fmt.Sprintf("%+v", a.Value.Any()))
		}
		t.last.AddAttrs(a)
		return true
	})
	return true
}

// hold reports whether r was counted, and so is not to be printed.
func (p *repeats) hold(h *handler, r slog.Record) bool {
	message := r.Level.String() + " " + r.Message
	parts := []string{message, h.scope}
	r.Attrs(func(a slog.Attr) bool {
		parts = append(parts, a.String())
		return true
	})
	line, copies := strings.Join(parts, "\x00"), 1
	if r.Level < slog.LevelWarn {
		copies = infoCopies
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer == nil {
		p.timer, p.lines, p.messages = time.AfterFunc(window, p.flush), map[string]*tally{}, map[string]*tally{}
	}
	if t := p.lines[line]; t != nil {
		return t.holds(h, r, copies)
	}
	if r.Level >= slog.LevelWarn && p.messages[message] == nil && len(p.messages) < maxLines {
		p.messages[message] = &tally{key: "similar"}
	}
	if t := p.messages[message]; t != nil && t.holds(h, r, variants) {
		return true
	}
	if len(p.lines) < maxLines {
		p.lines[line] = &tally{key: "repeats", printed: 1}
	}
	return false
}

// flush ends the window. It prints the last record of each tally, with the count.
func (p *repeats) flush() {
	p.flushing.Lock()
	defer p.flushing.Unlock()
	due := p.take()
	slices.SortFunc(due, func(a, b *tally) int { return a.last.Time.Compare(b.last.Time) })
	for _, t := range due {
		t.last.AddAttrs(slog.Int(t.key, t.held))
		_ = t.out.Handle(context.Background(), t.last) // a log that fails has nobody to tell
	}
}

// take forgets all tallies, and returns those that held records back.
func (p *repeats) take() (due []*tally) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, all := range []map[string]*tally{p.lines, p.messages} {
		for _, t := range all {
			if t.held > 0 {
				due = append(due, t)
			}
		}
	}
	if p.timer != nil {
		p.timer.Stop()
	}
	p.timer, p.lines, p.messages = nil, nil, nil
	return due
}
