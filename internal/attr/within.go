package attr

import (
	"path"
	"path/filepath"
	"strings"
)

// StaysWithin reports whether a symbolic link at rel, a path in a tree, is sure to lead to a name in that tree.
// A ".." behind a name is not, since that may be another link.
func StaysWithin(rel, target string) bool {
	lexical := !path.IsAbs(target) && !strings.Contains(strings.TrimLeft(target, "./"), "..")
	return lexical && filepath.IsLocal(path.Join(path.Dir(rel), target))
}
