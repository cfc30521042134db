package setup

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/must"
)

// step is an indented block of a document.
type step struct {
	where string   // the paragraph before it
	hosts []string // the addresses of those that it is for; none: each
	once  bool     // it is for any one of them
	file  string   // what it is the content of; "": it is typed
	text  string
}

// section returns what a document has below a heading.
func section(text, heading string) (string, error) {
	_, after, ok := strings.Cut(text, "\n"+heading+"\n")
	if !ok {
		return "", errors.New("there is no heading " + heading)
	}
	level, _, _ := strings.Cut(heading, " ")
	body, _, _ := strings.Cut(after, "\n"+level+" ")
	return body, nil
}

var (
	address  = regexp.MustCompile(`\b\d+\.\d+\.\d+\.\d+\b`)
	fileName = regexp.MustCompile("`(/[^`]+)`:$")
)

// steps returns the blocks of a section in their order.
func steps(text string) (list []step) {
	const indent = "    "
	var paragraph, block []string
	ended := false // the paragraph
	for line := range strings.Lines(text + "\nend") {
		line = strings.TrimSuffix(line, "\n")
		inBlock := strings.HasPrefix(line, indent)
		switch {
		case inBlock || line == "" && len(block) > 0:
			block = append(block, strings.TrimPrefix(line, indent))
		case len(block) > 0:
			list = append(list, newStep(strings.Join(paragraph, " "), strings.TrimRight(strings.Join(block, "\n"), "\n")+"\n"))
			paragraph, block, ended = []string{line}, nil, false
		case line == "":
			ended = true
		case ended:
			paragraph, ended = []string{line}, false
		default:
			paragraph = append(paragraph, line)
		}
	}
	return list
}

func newStep(where, text string) step {
	s := step{where: where, text: text, once: strings.Contains(where, "n one of the hosts"), hosts: address.FindAllString(where, -1)}
	if name := fileName.FindStringSubmatch(where); name != nil {
		s.file = name[1]
	}
	return s
}

func TestSteps(t *testing.T) {
	const text = "\n## A\n\n    no\n\n## B\n\nText.\n\nOn each\nhost:\n\n    one\n\n      two\n\n" +
		"On 1.2.3.4, `/etc/f`:\n\n    three\n\n### C\n\nOn one of the hosts:\n\n    four\n\n## D\n\n    no\n"
	body, err := section(text, "## B")
	must.OK(t, err)
	want := []step{
		{where: "On each host:", text: "one\n\n  two\n"},
		{where: "On 1.2.3.4, `/etc/f`:", hosts: []string{"1.2.3.4"}, file: "/etc/f", text: "three\n"},
		{where: "On one of the hosts:", once: true, text: "four\n"},
	}
	if diff := cmp.Diff(want, steps(body), cmp.AllowUnexported(step{})); diff != "" {
		t.Error(diff)
	}
	if _, err := section(text, "## E"); err == nil {
		t.Error("a heading that is not there is found")
	}
}

// threeHosts returns the steps of that section of a page of the guide.
func threeHosts(t *testing.T, page string) []step {
	t.Helper()
	text, err := os.ReadFile("../../docs/" + page)
	must.OK(t, err)
	body, err := section(string(text), "## Three hosts")
	must.OK(t, err)
	return steps(body)
}

// documented returns the steps of the set-up by hand.
func documented(t *testing.T) []step {
	t.Helper()
	list := threeHosts(t, "by-hand.md")
	i := slices.IndexFunc(list, func(s step) bool { return s.file == "/etc/millrace.toml" })
	if i < 0 {
		t.Fatal("the section has no configuration")
	}
	return slices.Insert(list, i+1, list[i].forHost("m1", "10.77.0.11"), list[i].forHost("m2", "10.77.0.12"))
}

// forHost returns the first host's configuration with the changes that the section
// describes for another host.
func (s step) forHost(id, address string) step {
	s.text = strings.NewReplacer(
		"[master]\nid = \"m0", "[master]\nid = \""+id,
		`listen = "`+s.hosts[0], `listen = "`+address,
	).Replace(s.text)
	s.hosts = []string{address}
	return s
}
