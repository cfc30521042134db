package glob

import (
	"path"
	"strings"
	"testing"
	"unicode/utf8"
)

// FuzzPattern: all matches lie below Base, by which a load is authorized, and an escaped path matches itself.
func FuzzPattern(f *testing.F) {
	f.Add("a/b*/{c,d}/**/[e-g]?", "a/bb/d/x/f1")
	f.Add(`a\*/b`, "a*/b/c")
	f.Fuzz(func(t *testing.T, pattern, p string) {
		pattern, p = path.Join("/", pattern), path.Join("/", p)
		if len(pattern)+len(p) > 64 || !utf8.ValidString(pattern+p) {
			return
		}
		if escaped := Escape(p); Check(escaped) == nil && !Match(escaped, p) {
			t.Errorf("%q does not match %q", escaped, p)
		}
		if Check(pattern) != nil || !Covers(pattern, p) {
			return
		}
		if dir, _ := Base(pattern); dir != "/" && !strings.HasPrefix(p+"/", dir+"/") {
			t.Errorf("%q covers %q, which is not below %q", pattern, p, dir)
		}
	})
}
