package ufs

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"millrace/internal/errs"
	"millrace/internal/ufskind"
)

// OptionAttributes says what becomes of chmod, chown and utimes in a bucket under write-through. With
// AttributesKeep, the default, the attribute index keeps them. With AttributesIgnore they succeed without effect, and
// with AttributesStrict they are refused.
const (
	OptionAttributes = "attributes"
	AttributesKeep   = "keep"
	AttributesIgnore = "ignore"
	AttributesStrict = "strict"
)

// IndexesAttr reports whether the attribute index keeps the modes, owners and times that are written through.
func IndexesAttr(uri string, options map[string]string) bool {
	return ufskind.Of(uri).Bucket && cmp.Or(options[OptionAttributes], AttributesKeep) == AttributesKeep && options[OptionIndex] != IndexOff
}

// The requests that an Observer is told of.
const (
	OpGet    = "get"    // bytes of a file
	OpHead   = "head"   // metadata of one name
	OpList   = "list"   // a listing, or a page of one
	OpPut    = "put"    // a file, a part, a directory or attributes
	OpCopy   = "copy"   // a copy within the store, or a rename
	OpDelete = "delete" // a file or a directory
	OpUpload = "upload" // the beginning or the end of an upload in parts
)

// TempPrefix begins the names of the temporary files of writers. No list shows them.
const TempPrefix = ".millrace-tmp-"

// DraftXattr is the extended attribute in which file systems keep Draft.ID.
const DraftXattr = "user.millrace.draft"

// IsTemp reports whether the last component of path is the name of a temporary file.
func IsTemp(path string) bool {
	_, name := Split(path)
	return strings.HasPrefix(name, TempPrefix)
}

// TempName returns the name of the temporary file of d.
func (d Draft) TempName() (string, error) {
	if d.ID == "" || strings.ContainsAny(d.ID, "/\x00") {
		return "", errs.E(errs.Invalid, "", "", fmt.Errorf("%q is no ID of a draft", d.ID))
	}
	return TempPrefix + d.ID, nil
}

// CheckChange reports why a store must not make, replace or remove these paths.
func CheckChange(writable bool, paths ...string) error {
	if !writable {
		return errs.E(errs.ReadOnly, "", "", errors.New("the under-store is read-only")).WithHint("set its option write=through or write=back")
	}
	for _, path := range paths {
		switch {
		case path == "":
			return errs.E(errs.Invalid, "", "", errors.New("this is the root of the under-store"))
		case !ValidPath(path):
			return errs.E(errs.Invalid, "", "", errors.New(`the path has an empty component, "." or ".."`))
		case slices.ContainsFunc(strings.Split(path, "/"), IsTemp):
			return errs.E(errs.Invalid, "", "", errors.New("names that begin with "+TempPrefix+" are reserved for temporary files"))
		}
	}
	return nil
}

// CheckRename is CheckChange for a rename. Nothing can be moved below itself.
func CheckRename(writable bool, from Info, to string) error {
	if err := CheckChange(writable, from.Path, to); err != nil || !strings.HasPrefix(to, from.Path+"/") {
		return err
	}
	if from.Type != Dir {
		return errs.NotDir
	}
	return errs.E(errs.Invalid, "", "", errors.New("a directory cannot be moved into itself"))
}

// CheckInPlace is CheckChange for the Copier of a file system.
func CheckInPlace(writable bool, from Object, to Draft, over string) error {
	if from.Path != to.Path || from.Tag != over || over == Absent {
		return errs.Errorf(errs.Unsupported, "the file system does not copy files")
	}
	return cmp.Or(CheckChange(writable, to.Path), CheckXattrs(to.Attr.Xattrs))
}

// NameTaken returns the error of a change over Absent that finds something there.
func NameTaken() error { return errs.E(errs.Stale, "", "", errors.New("the name is taken")) }

// CheckVersion reports errs.Stale unless the tag that was found, or Absent, is the wanted one.
func CheckVersion(found, want string) error {
	switch {
	case found == want:
		return nil
	case want == Absent:
		return NameTaken()
	case found == Absent:
		return errs.E(errs.Stale, "", "", errors.New("somebody else has removed the file"))
	default:
		return errs.E(errs.Stale, "", "", fmt.Errorf("somebody else has changed the file: its version is %s, not %s", found, want))
	}
}

// IsUserXattr reports whether users may read and set an extended attribute.
func IsUserXattr(name string) bool { return strings.HasPrefix(name, "user.") && name != DraftXattr }

// CheckXattrs reports an extended attribute that users may not set as errs.Unsupported.
func CheckXattrs(xattrs map[string][]byte) error {
	for name := range xattrs {
		// DraftXattr passes, to be ignored: it comes along when a file is copied from the under-store.
		if !strings.HasPrefix(name, "user.") {
			return errs.E(errs.Unsupported, "", "", fmt.Errorf(`the extended attribute %q does not begin with "user."`, name))
		}
	}
	return nil
}

// ReadBody fills p from the body of a file. A body that ends too early is errs.Invalid.
func ReadBody(body io.ReaderAt, p []byte, offset int64) error {
	switch n, err := body.ReadAt(p, offset); {
	case err != nil && !errors.Is(err, io.EOF):
		return errs.Wrap(err, "read what is to be written", "")
	case n < len(p):
		return errs.E(errs.Invalid, "read what is to be written", "", io.ErrUnexpectedEOF)
	default:
		return nil
	}
}
