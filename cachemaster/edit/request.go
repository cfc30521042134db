package edit

import (
	"regexp"
	"strings"

	"millrace/block"
	"millrace/cachemaster/namespace"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Op says which change is meant. The numbers are those of the API.
type Op int32

// The changes.
const (
	Remove Op = iota + 1
	Rename
	Mkdir
	SetAttr
	Symlink
	// Create makes a provisional file, which only trees have.
	Create
)

// Request is one change. Its options are those of the SDK.
type Request struct {
	ID        string // random, and the same in each repetition
	Op        Op
	Path      string
	To        string // the new name, or the target of a link
	IfVersion string
	Attr      attr.Change

	Dir, Prune, NoReplace, Parents, Cached bool

	// Found is what an earlier attempt announced; nil if none has got so far.
	Found *Found
}

// Found is what the path of a request had before the change.
type Found struct {
	Dir   bool
	Tag   string
	Size  int64
	MTime int64 // Unix nanoseconds
	// Cached says that it is from the cache, so the path may have had another version.
	Cached bool
}

func found(i ufs.Info, cached bool) Found {
	return Found{Dir: isDir(i), Tag: i.Tag, Size: i.Size, MTime: i.MTime.UnixNano(), Cached: cached}
}

// is reports whether i is still what was found. Directories have no versions.
func (f *Found) is(i ufs.Info) bool { return f.Dir && isDir(i) || f.resembles(i) && f.Tag == i.Tag }

// storedAgain reports whether i, which is not what was found, has the bytes of the cached entry.
func (f *Found) storedAgain(i ufs.Info) bool { return f.Cached && f.Tag == i.Tag }

// resembles compares what a file system keeps through a rename or a chmod.
func (f *Found) resembles(i ufs.Info) bool {
	return exists(i) && f.Dir == isDir(i) && f.Size == i.Size && f.MTime == i.MTime.UnixNano()
}

var validID = regexp.MustCompile(`^[A-Za-z0-9]{1,64}$`)

func (r *Request) check() error {
	switch {
	case !validID.MatchString(r.ID):
		return errs.Errorf(errs.Invalid, "a request needs an ID of 1 to 64 letters and digits")
	case r.Op == Rename:
		return namespace.CheckPath(r.To)
	case r.Op == Symlink && (r.To == "" || len(r.To) > block.MaxPathLength || strings.Contains(r.To, "\x00")):
		return errs.Errorf(errs.Invalid, "the target of a link needs 1 to %d bytes, none of them NUL", block.MaxPathLength)
	}
	return nil
}

// paths returns the names that the request changes.
func (r *Request) paths() []string {
	if r.Op == Rename {
		return []string{r.Path, r.To}
	}
	return []string{r.Path}
}

// appliesTo refuses a request for what is missing, or has another version than it wants.
func (r *Request) appliesTo(i ufs.Info) error {
	switch {
	case !exists(i):
		return errs.NotFound
	case r.IfVersion != "" && r.IfVersion != i.Tag:
		return errs.Errorf(errs.Stale, "it no longer has the version %q", r.IfVersion)
	case r.IfVersion != "" && r.Op == Remove && i.Open: // its tag does not tell what was appended
		return errs.Errorf(errs.Busy, "another program has it open for writing")
	}
	return nil
}

func exists(i ufs.Info) bool { return i.Type != 0 }

// isDir is false for a link to a directory, which is removed and renamed like a file.
func isDir(i ufs.Info) bool { return i.Type == ufs.Dir && linkOf(i) == "" }

func linkOf(i ufs.Info) string {
	if i.Attr == nil {
		return ""
	}
	return i.Attr.Link
}
