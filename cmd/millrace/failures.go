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
	"millrace/internal/redact"
)

// failures reports on stderr what a command could not do, while the command goes on. It keeps
// only counts, since there may be millions. It is safe for concurrent use.
type failures struct {
	out *output

	mu      sync.Mutex
	note    func(line string)
	failed  int64
	leftOut int64 // names that are not valid file paths; they are not failures
}

// failures starts collecting the failures of a command, those of writing to stdout included.
func (out *printer) failures() *failures {
	f := &failures{out: &output{w: out.stdout}, note: func(line string) { _, _ = fmt.Fprintln(out.stderr, line) }}
	out.stdout = f.out
	return f
}

// output is a writer that remembers its first error.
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

// showAbove prints failures above the progress display p, until restore is called.
func (f *failures) showAbove(p progress) (restore func()) {
	set := func(note func(string)) (before func(string)) {
		f.mu.Lock()
		defer f.mu.Unlock()
		before, f.note = f.note, note
		return before
	}
	before := set(p.note)
	return func() { set(before) }
}

// each calls do for each path in turn. It gives up when the masters or stdout are gone.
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

// add reports a failure; nil is ignored.
func (f *failures) add(err error) {
	if err != nil {
		f.say(&f.failed, err.Error())
	}
}

// skipped reports a name that a listing left out.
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

// unnamed counts the names that did not fit into a master's answer.
func (f *failures) unnamed(p string, failed, leftOut int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failed += failed
	f.leftOut += leftOut
	if failed+leftOut > 0 {
		f.note(fmt.Sprintf("millrace: %s: %s more; millrace ls -R lists them all", oneLine(p), countText(failed+leftOut)))
	}
}

// end prints the totals, and returns errReported if anything failed.
func (f *failures) end() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var parts []string
	if f.failed > 0 {
		parts = append(parts, plural(f.failed, "failure", "failures"))
	}
	if f.leftOut > 0 {
		parts = append(parts, plural(f.leftOut, "name is", "names are")+" left out (not valid as a file path)")
	}
	if f.failed+f.leftOut > 1 {
		f.note("millrace: " + strings.Join(parts, "; "))
	}
	if f.failed > 0 {
		return errReported
	}
	return nil
}

// errorText formats an error for the terminal. Joined errors get a line each.
func errorText(err error) string {
	lines := strings.Split(redact.Signatures(err.Error()), "\n")
	for i, l := range lines {
		lines[i] = oneLine(l)
	}
	return strings.Join(lines, "\n")
}

// oneLine escapes control characters and invalid UTF-8 as Go does, so that a file name can neither
// break the line nor control the terminal.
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
