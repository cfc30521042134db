package ufs

import (
	"strings"

	"millrace/internal/ufskind"
)

// SettledByTag reports whether a version in the under-store at uri cannot be Info.Unsettled, so
// that no stat is needed: its tag is the strong ETag of an object, or that of a native file. All
// other tags are made of time stamps.
func SettledByTag(uri, tag string) bool {
	return ufskind.Of(uri).StrongTags && !strings.HasPrefix(tag, ufskind.WeakTag)
}
