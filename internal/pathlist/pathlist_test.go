package pathlist

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func read(r io.Reader, o Options) string {
	return render(func(emit func(Line) error) error { return Read(r, o, emit) })
}

func render(read func(emit func(Line) error) error) string {
	var out strings.Builder
	err := read(func(l Line) error {
		switch {
		case l.Err != nil:
			l.Path = "is bad"
		case l.Heading:
			l.Path = "heading " + l.Path
		case l.Key:
			l.Path = "key " + l.Path
		}
		fmt.Fprintf(&out, "%s%d %s|", l.Part, l.Number, l.Path)
		return nil
	})
	if err != nil {
		return out.String() + "ends: " + err.Error()
	}
	return out.String()
}

func TestRead(t *testing.T) {
	for list, want := range map[string]string{
		"":                                  "",
		"/a\n\n# note\n \t/b c  ":           "1 /a|4 /b c|",
		"\ufeff/a\r\n\r\n\ufeff/\xe4\r\n":   "1 /a|3 /\xe4|",
		"/a\r/b\r":                          "1 /a|2 /b|",
		"/a \x00/b\nc\x00":                  "1 /a |2 /b\nc|",
		"\xff\xfe/\x00\xe4\x00\n\x00":       "1 /ä|",
		`"/a "` + "\n" + `'/it'\''s'`:       "1 /a |2 /it's|",
		`"/a\n\xff"` + "\n" + `"/5"" x"`:    "1 /a\n\xff|2 /5\" x|",
		"\"/a\n\"\n/b":                      "1 is bad|2 is bad|3 /b|",
		"/\x00a\x00\n\x00":                  "ends: it is binary, or UTF-16 without a byte-order mark: " + wanted,
		strings.Repeat("/a,", maxPlainLine): "ends: line 1 has more than 32768 bytes: want one path a line",
	} {
		if got := read(strings.NewReader(list), Options{}); got != want {
			t.Errorf("%.40q is %q, want %q", list, got, want)
		}
	}
}

// TestCutList: half a line, which may name a whole directory, is never a path.
func TestCutList(t *testing.T) {
	r := io.MultiReader(strings.NewReader(strings.Repeat("\n", headSize)+"/data"), iotest.ErrReader(errors.New("cut")))
	if got := read(r, Options{}); got != "ends: cut" {
		t.Error(got)
	}
}
