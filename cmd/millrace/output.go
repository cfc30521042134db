package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"millrace/internal/text"
)

// printer is the output of a command. Data goes to stdout, everything else to stderr.
type printer struct {
	stdout, stderr io.Writer
	output         string // the value of --output
}

// outputFlag adds --output.
func (out *printer) outputFlag(f *pflag.FlagSet) {
	out.output = "table"
	f.VarP(&choice{&out.output, []string{"table", "json"}}, "output", "o", "output format")
}

// withOutput adds --output to a command, and returns the command.
func (out *printer) withOutput(c *cobra.Command) *cobra.Command {
	out.outputFlag(c.Flags())
	return c
}

// warn prints warnings; nil ones are skipped.
func (out *printer) warn(warnings ...error) {
	for _, err := range warnings {
		if err != nil {
			_, _ = fmt.Fprintln(out.stderr, "millrace: warning: "+errorText(err))
		}
	}
}

// warnAll prints the warnings that another process has sent.
func (out *printer) warnAll(warnings []string) {
	for _, w := range warnings {
		out.warn(errors.New(w))
	}
}

// json prints one document.
func (out *printer) json(v any) error {
	e := json.NewEncoder(out.stdout)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// jsonLine prints one object of a stream.
func (out *printer) jsonLine(v any) error {
	e := json.NewEncoder(out.stdout)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// jsonArray prints the elements of one document as they come, so that a long
// listing needs no memory.
type jsonArray struct {
	w io.Writer
	n int
}

func (j *jsonArray) add(v any) error {
	lead := ",\n  "
	if j.n == 0 {
		lead = "[\n  "
	}
	j.n++
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(j.w, "%s%s", lead, b)
	return err
}

func (j *jsonArray) end() error {
	text := "\n]\n"
	if j.n == 0 {
		text = "[]\n"
	}
	_, err := io.WriteString(j.w, text)
	return err
}

// table prints columns, with a head in capitals.
type table struct {
	w   *tabwriter.Writer
	err error
}

func (out *printer) table(head ...string) *table {
	t := &table{w: tabwriter.NewWriter(out.stdout, 0, 8, 2, ' ', 0)}
	if len(head) > 0 {
		t.row(head...)
	}
	return t
}

// section starts a table after an empty line.
func (out *printer) section(head ...string) *table {
	_, err := fmt.Fprintln(out.stdout)
	t := out.table(head...)
	t.err = errors.Join(err, t.err)
	return t
}

func (t *table) row(cells ...string) {
	for i, c := range cells {
		cells[i] = printable(c)
	}
	if _, err := fmt.Fprintln(t.w, strings.Join(cells, "\t")); err != nil && t.err == nil {
		t.err = err
	}
}

func (t *table) flush() error {
	if t.err != nil {
		return t.err
	}
	return t.w.Flush()
}

func countText(n int64) string { return humanize.Comma(n) }

// isTerminal says whether w is a terminal that can redraw a line. One without
// rows, as some pseudo-terminals are, cannot.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	_, rows, err := term.GetSize(int(f.Fd()))
	return err == nil && rows > 0
}

// percent formats a share, without ever rounding to 0% or 100%.
func percent(part, whole int64) string {
	p := min(max(100*float64(part)/float64(whole), 0.1), 99.9)
	return strconv.FormatFloat(p, 'f', 1, 64) + "%"
}

// Short names for what nearly every table has.

func printable(s string) string               { return text.Printable(s) }
func sizeText(n int64) string                 { return text.Size(n) }
func timeText(t time.Time) string             { return text.Time(t) }
func plural(n int64, one, many string) string { return text.Plural(n, one, many) }

// noNil returns an empty list for nil, so that JSON has [] and not null.
func noNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}
