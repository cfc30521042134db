// Package reference writes the generated pages of docs/reference, for the tests that keep them current.
package reference

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Page is a text in Markdown. The zero value is empty.
type Page struct{ blocks []string }

// Text adds headings and paragraphs.
func (p *Page) Text(blocks ...string) { p.blocks = append(p.blocks, blocks...) }

// Table adds one, unless it has no rows.
func (p *Page) Table(head []string, rows [][]string) {
	if len(rows) == 0 {
		return
	}
	lines := []string{line(head), strings.Repeat("|---", len(head)) + "|"}
	for _, row := range rows {
		lines = append(lines, line(row))
	}
	p.Text(strings.Join(lines, "\n"))
}

func line(cells []string) string {
	return "| " + strings.NewReplacer("|", `\|`, "\n", " ", "\x00", " | ").Replace(strings.Join(cells, "\x00")) + " |"
}

// Check compares the page with a file, which it first writes if update is set.
func (p *Page) Check(tb testing.TB, file string, update bool) {
	tb.Helper()
	text := "<!-- Generated from the source by `make reference`. Do not edit. -->\n\n" + strings.Join(p.blocks, "\n\n") + "\n"
	if update {
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			tb.Fatal(err)
		}
	}
	old, err := os.ReadFile(file)
	if d := cmp.Diff(string(old), text); err != nil || d != "" {
		tb.Errorf("%s is not current; run `make reference` (%v)\n%s", file, err, d)
	}
}
