package ufs

import (
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"strconv"
	"strings"

	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/internal/ufskind"
)

// The options that count only with write=back. OptionCopies applies too.
const (
	OptionPendingLimit = "pending_limit"
	OptionMarkers      = "markers"
)

// DefaultMarkers are the names by which Hadoop and Spark, PyTorch's distributed checkpoints and
// orbax say that a directory is complete.
const DefaultMarkers = ufskind.DefaultMarkers

// ConflictsDir is where, below the root of an under-store, write-back keeps the files whose
// keys somebody else has written.
const ConflictsDir = ".millrace-conflicts"

// ParsePendingLimit returns at how many pending bytes writers wait; 0 if they never do.
func ParsePendingLimit(options map[string]string) (int64, error) {
	text, ok := options[OptionPendingLimit]
	if !ok {
		return 0, nil
	}
	n, err := size.ParseBytes(text)
	if err != nil || n <= 0 {
		return 0, fmt.Errorf("want a size such as 500GiB, not %q", text)
	}
	return int64(n), nil
}

// ParseMarkers returns the patterns, as for path.Match, of the names that are uploaded only after
// all that was closed before them.
func ParseMarkers(options map[string]string) ([]string, error) {
	text, ok := options[OptionMarkers]
	if !ok {
		text = DefaultMarkers
	}
	patterns := strings.Split(text, ",")
	for _, pattern := range patterns {
		if _, err := path.Match(pattern, ""); err != nil || strings.Contains(pattern, "/") {
			return nil, fmt.Errorf("want names or patterns without a slash, such as _SUCCESS,*.done, not %q", pattern)
		}
	}
	return patterns, nil
}

// DirVersion is the Info.Version of every directory.
const DirVersion = "/"

// Version tells apart what write-back may replace or remove at a path. It is the tag of a regular
// file, and Absent for the zero value. That of a symbolic link does not depend on what it leads to.
func (i *Info) Version() string {
	switch {
	case i.Attr != nil && i.Attr.Link != "":
		return LinkVersion(i.Attr.Link)
	case i.Type == Dir:
		return DirVersion
	default:
		return i.Tag
	}
}

// LinkVersion returns the Info.Version of a symbolic link.
func LinkVersion(target string) string {
	return fmt.Sprintf("%s%.16x", linkVersion, sha256.Sum256([]byte(target)))
}

// IsLinkVersion reports whether an Info.Version is that of a symbolic link.
func IsLinkVersion(version string) bool { return strings.HasPrefix(version, linkVersion) }

const linkVersion = "link:"

var treeTag = regexp.MustCompile(`^[0-9a-f]{1,16}\.[0-9a-f]{1,16}-1$`)

// IsTreeTag reports whether a tag of an under-store with write-back names a version in its tree.
func IsTreeTag(tag string) bool { return treeTag.MatchString(tag) }

// ParseTreeTag returns the numbers in such a tag. Another text gives zeros, which name nothing.
func ParseTreeTag(tag string) (content, version uint64) {
	first, second, _ := strings.Cut(strings.TrimSuffix(tag, "-1"), ".")
	content, _ = strconv.ParseUint(first, 16, 64)
	version, _ = strconv.ParseUint(second, 16, 64)
	return content, version
}

// StagedPrefix begins the name, at the under-store's root, of an object that has the bytes of a file which
// did not fit on the workers' disks, until it is copied to the file's own key.
const StagedPrefix = ".millrace-staged-"

// IndexName is that of a bucket's attribute index.
const IndexName = ".millrace-manifest.index.jsonl.gz"

// CheckNotIndex refuses a user's change of an attribute index, which says who may read the files beside and below it.
func CheckNotIndex(uri, p string) error {
	if path.Base(p) == IndexName && ufskind.Of(uri).Bucket {
		return errs.Errorf(errs.Invalid, "the name %s is reserved for the attribute index", IndexName)
	}
	return nil
}

// OptionIndex says whether a bucket's attribute index is used. Without it, that is so under write-back, and
// once one is found or begun.
const (
	OptionIndex = "index"
	IndexOn     = "on"
	IndexOff    = "off"
)

// ShowsModes reports whether an under-store shows modes and owners before an attribute index is found in it.
func ShowsModes(uri string, options map[string]string) bool {
	index := options[OptionIndex]
	return ufskind.Of(uri).FileSystem || index != "" && index != IndexOff
}
