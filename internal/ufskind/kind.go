// Package ufskind declares the kinds of under-stores, each in a file with its traits and options.
// Code outside an adapter asks for a trait, and never tests the scheme of a URI. The declarations
// are apart from the adapters in package ufs, which the SDK and the gateways must not link.
//
// The zero value of each trait promises nothing, and is what a kind gets that is not declared.
package ufskind

import (
	"slices"
	"strings"
	"unicode/utf8"

	"millrace/internal/errs"
)

// NativeURI is that of every native under-store.
const NativeURI = "native:"

// Kind is one kind of under-store.
type Kind struct {
	Scheme string
	// Aliases are further schemes. AtSign says that a URI may have one in its authority, with no user before it.
	Aliases []string
	AtSign  bool
	// Spellings are rewritten before a URI is bound; see Canonical.
	Spellings []Spelling
	// Heading introduces its options in the help.
	Heading string
	// Options returns those that it has besides the generic ones. It is nil if there are none.
	Options func() []Option
	// LocatedBy and AuthorizedBy match the beginnings of the environment variables that choose its server and its
	// credentials. The Python package tells its private caches apart by them, unless it knows the kind better.
	LocatedBy, AuthorizedBy string

	// FileSystem says that directories are real, and that entries have modes, owners and times.
	FileSystem bool
	// Links says that it has symbolic links.
	Links bool
	// MarksLinks says that its listings show the objects which other tools have marked as symbolic links.
	MarksLinks bool
	// Local says that it is a directory of each host, whose errors a retry does not repair.
	Local bool
	// Unique says that each binding has files of its own, although all have the same URI.
	Unique bool
	// CheapReads says that reading a file twice costs no remote request.
	CheapReads bool
	// OwnOrder says that it lists a directory in another order than that of the keys, so that it
	// yields nothing in key order before it has read all.
	OwnOrder bool
	// StrongTags says that a tag changes with every write, unless it begins with WeakTag.
	StrongTags bool
	// MD5Tags says that a tag in the form of an MD5 is usually that of the file.
	MD5Tags bool
	// Bucket says that it is a bucket of an object store, or a prefix in one.
	Bucket bool
	// S3API says that its server takes S3 requests.
	S3API bool
	// MaxKey is the length of the longest key in bytes, with the URI's prefix; 0 if there is no limit.
	MaxKey int
	// UTF8 says that names must be valid UTF-8, and Reserved has the characters that they must not have.
	UTF8     bool
	Reserved string
	// NoFinalDot says that a name must not end in a dot.
	NoFinalDot bool
}

// WeakTag begins a tag that is made of a time stamp, in a kind with StrongTags.
const WeakTag = "lm:"

// All returns the declared kinds.
func All() []Kind { return []Kind{S3(), Azure(), GCS(), HDFS(), Directory(), Native()} }

// Of returns the kind of the under-store at a URI.
func Of(uri string) Kind {
	scheme, _, _ := strings.Cut(uri, ":")
	for _, k := range All() {
		if k.Scheme == scheme || slices.Contains(k.Aliases, scheme) {
			return k
		}
	}
	return Kind{Scheme: scheme}
}

// Split returns the bucket or server of a URI, and the prefix in it without a slash at its end.
func Split(uri string) (authority, prefix string) {
	_, rest, _ := strings.Cut(uri, "://")
	authority, prefix, _ = strings.Cut(rest, "/")
	return authority, strings.TrimRight(prefix, "/")
}

// URI returns the URI of a key in a bucket or on a server of this kind.
func (k Kind) URI(authority, key string) string { return k.Scheme + "://" + authority + "/" + key }

// CheckName says why the kind cannot store a path under its name.
func (k Kind) CheckName(path string) error {
	switch i := strings.IndexAny(path, k.Reserved); {
	case k.UTF8 && !utf8.ValidString(path):
		return errs.Errorf(errs.Invalid, "the under-store takes only names in UTF-8").WithHint("convert the name, for example with convmv")
	case i >= 0:
		return errs.Errorf(errs.Invalid, "the under-store takes no names with %q", path[i:i+1])
	case k.NoFinalDot && strings.Contains(path+"/", "./"):
		return errs.Errorf(errs.Invalid, "the under-store takes no names that end in a dot")
	default:
		return nil
	}
}
