// Package nspath compares paths that are separated by slashes, such as those of the namespace.
//
// Its functions compare text alone. They resolve neither "." nor "..", so a path from outside
// goes through Clean first. A directory may end with a slash, and "" is the same as "/".
package nspath

import (
	"path"
	"strings"
)

// Clean returns p as an absolute path without ".", ".." and needless slashes.
func Clean(p string) string { return path.Clean("/" + p) }

// Rel returns the rest of p after dir and the slash that follows it, which is "" for dir itself.
// It reports whether p is at or below dir.
func Rel(p, dir string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(p, strings.TrimSuffix(dir, "/"))
	if ok && rest != "" {
		rest, ok = strings.CutPrefix(rest, "/")
	}
	if !ok {
		return "", false
	}
	return rest, true
}

// Within reports whether p is at or below dir.
func Within(p, dir string) bool {
	_, ok := Rel(p, dir)
	return ok
}

// StrictlyWithin reports whether p is below dir.
func StrictlyWithin(p, dir string) bool {
	rest, _ := Rel(p, dir)
	return rest != ""
}
