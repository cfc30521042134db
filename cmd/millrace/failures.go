package main

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"millrace/client"
	"millrace/internal/errs"
)

// failures names on standard error what a command could not do, while it does
// all the rest. Each is named as it comes, and only their number is kept: there
// may be millions. It is safe for concurrent use.
type failures struct {
	out *output

	mu      sync.Mutex
	note    func(line string)
	failed  int64
	leftOut int64 // names that have no place in a tree of files, which is no failure
}

// failures begins a command that goes on when something fails.
func (out *printer) failures() *failures {
	f := &failures{out: &output{w: out.stdout}, note: func(line string) { _, _ = fmt.Fprintln(out.stderr, line) }}
	out.stdout = f.out
	return f
}

// output remembers that nothing more can be written.
type output struct {
	w   io.Writer
	err error
}

func (o *output) Write(p []byte) (int, error) {
	if o.err != nil {
		return 0, o.err
	}
	n, err := o.w.Write(p)
	o.err = err
	return n, err
}

// above has p, which shows how far the command is, print the names until leave.
func (f *failures) showAbove(p progress) (leave func()) {
	set := func(note func(string)) (before func(string)) {
		f.mu.Lock()
		defer f.mu.Unlock()
		before, f.note = f.note, note
		return before
	}
	before := set(p.note)
	return func() { set(before) }
}

// each does something for every path, one after the other.
func (f *failures) each(ctx context.Context, cl *client.Client, paths []string, do func(p string) error) {
	for i, p := range paths {
		err := do(p)
		f.add(err)
		if ctx.Err() != nil || f.out.err != nil {
			return
		}
		if errs.KindOf(err) != errs.Unavailable || i == len(paths)-1 {
			continue
		}
		if _, err := cl.Status(ctx); err != nil {
			f.add(fmt.Errorf("the masters do not answer: %s not tried", plural(int64(len(paths)-1-i), "path was", "paths were")))
			return
		}
	}
}

// add names a failure; nil is none.
func (f *failures) add(err error) {
	if err != nil {
		f.say(&f.failed, err.Error())
	}
}

// skipped names what a list could not show.
func (f *failures) skipped(o client.LeftOut) {
	if o.Failed {
		f.add(errs.Wrap(o.Err, "", o.Path))
	} else {
		f.say(&f.leftOut, "warning: "+o.Path+" is left out: "+o.Err.Error())
	}
}

func (f *failures) say(count *int64, text string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	*count++
	f.note("millrace: " + oneLine(text))
}

// unnamed counts what a master did not name, since its answer has a bound.
func (f *failures) unnamed(p string, failed, leftOut int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failed += failed
	f.leftOut += leftOut
	if failed+leftOut > 0 {
		f.note(fmt.Sprintf("millrace: %s: %s more; millrace ls -R names all", oneLine(p), countText(failed+leftOut)))
	}
}

// end sums up, and returns what makes the command fail if it must.
func (f *failures) end() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var parts []string
	if f.failed > 0 {
		parts = append(parts, plural(f.failed, "failure", "failures"))
	}
	if f.leftOut > 0 {
		parts = append(parts, plural(f.leftOut, "name is", "names are")+" left out, with no place in a tree of files")
	}
	if f.failed+f.leftOut > 1 {
		f.note("millrace: " + strings.Join(parts, "; "))
	}
	if f.failed > 0 {
		return errReported
	}
	return nil
}

// errorText is what a user reads of an error, whatever names are in it. Errors
// that were joined stand on lines of their own.
func errorText(err error) string {
	lines := strings.Split(err.Error(), "\n")
	for i, l := range lines {
		lines[i] = oneLine(l)
	}
	return strings.Join(lines, "\n")
}

// oneLine shows a text that may hold any names: what would end the line or speak
// to the terminal is written as Go does in quotes.
func oneLine(s string) string {
	var b strings.Builder
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		if r == utf8.RuneError && n == 1 || unicode.IsControl(r) {
			quoted := strconv.Quote(s[:n])
			b.WriteString(quoted[1 : len(quoted)-1])
		} else {
			b.WriteString(s[:n])
		}
		s = s[n:]
	}
	return b.String()
}
