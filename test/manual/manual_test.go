// Package manual checks the documents as a whole.
package manual

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"millrace/internal/must"
)

const maxGuideWords = 40_000

var (
	repository = os.DirFS("../..")
	code       = regexp.MustCompile("(?s)```.*?```")
	link       = regexp.MustCompile(`\]\(([^):#\s]*)(?:#([^)\s]+))?\)`)
	heading    = regexp.MustCompile(`(?m)^#+ (.*)|<a id="(.*?)"`)
	notInSlug  = regexp.MustCompile(`[^\pL\pN_ -]`)
)

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := fs.ReadFile(repository, name)
	must.OK(t, err)
	return string(text)
}

func anchors(text string) (all []string) {
	for _, m := range heading.FindAllStringSubmatch(code.ReplaceAllString(text, ""), -1) {
		all = append(all, strings.ReplaceAll(notInSlug.ReplaceAllString(strings.ToLower(m[1]+m[2]), ""), " ", "-"))
	}
	return all
}

func TestLinksLeadSomewhere(t *testing.T) {
	links := 0
	must.OK(t, fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name != "." && d.IsDir() && (d.Name()[0] == '.' || d.Name() == "node_modules" || name == "bin") {
			return fs.SkipDir // other tests remove their directories meanwhile
		} else if path.Ext(name) != ".md" {
			return nil
		}
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(read(t, name), ""), -1) {
			target := name
			if links++; m[1] != "" {
				target = path.Join(path.Dir(name), m[1])
			}
			if _, err := fs.Stat(repository, target); err != nil || m[2] != "" && !slices.Contains(anchors(read(t, target)), m[2]) {
				t.Errorf("%s has a broken link to %s#%s", name, m[1], m[2])
			}
		}
		return nil
	}))
	if links < 500 {
		t.Errorf("only %d links were found", links)
	}
}

func TestTheGuideIsShort(t *testing.T) {
	pages, err := fs.Glob(repository, "docs/*.md")
	must.OK(t, err)
	words, index := 0, read(t, "docs/README.md")
	for _, name := range pages {
		if words += len(strings.Fields(read(t, name))); name != "docs/README.md" && !strings.Contains(index, "("+path.Base(name)+")") {
			t.Errorf("the index lacks %s", name)
		}
	}
	if t.Logf("%d words", words); words > maxGuideWords {
		t.Errorf("it has more than %d words", maxGuideWords)
	}
}
