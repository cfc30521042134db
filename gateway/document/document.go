// Package document defines the JSON documents about paths that commands print with -o json and
// that the HTTP API sends, where these combine several types of the SDK.
//
// Invariants:
//   - A field is never removed, and never changes its meaning.
//   - A path that is not UTF-8 has its bytes in path_base64.
package document

import (
	"context"
	"encoding/base64"
	"unicode/utf8"

	"millrace/client"
)

// RawPath returns a path in base64 if it is not valid UTF-8, and otherwise "". JSON cannot hold
// such a path: in `path`, each invalid byte becomes U+FFFD.
func RawPath(p string) string {
	if utf8.ValidString(p) {
		return ""
	}
	return base64.StdEncoding.EncodeToString([]byte(p))
}

// Entry is one name of a listing.
type Entry struct {
	client.Info

	PathBase64 string `json:"path_base64,omitempty"`
}

// EntryOf returns the document of a listed name.
func EntryOf(i client.Info) Entry { return Entry{i, RawPath(i.Path)} }

// Failure is a name that a load job did not bring into the cache.
type Failure struct {
	client.JobFailure

	PathBase64 string `json:"path_base64,omitempty"`
}

// FailureOf returns the document of a failure.
func FailureOf(f client.JobFailure) Failure { return Failure{f, RawPath(f.Path)} }

// Usage sums what is at and below a path.
type Usage struct {
	client.Usage
	client.RulesInForce

	PathBase64 string `json:"path_base64,omitempty"`
}

// UsageOf returns the document of a sum.
func UsageOf(u client.Usage, held client.RulesInForce) Usage { return Usage{u, held, RawPath(u.Path)} }

// Stat describes a file or directory, and the rules that hold for it.
type Stat struct {
	client.FileInfo
	client.RulesInForce

	PathBase64 string `json:"path_base64,omitempty"`
	// Copies is nil unless it is a native file, and the masters have said where its copies are.
	Copies *client.Copies `json:"copies,omitempty"`
}

// Describe asks about one path. What is cached of a file is summed over its blocks.
func Describe(ctx context.Context, c *client.Client, path string) (Stat, error) {
	var blocks []client.BlockLocation
	e, err := c.Stat(ctx, path, client.StatOptions{WithCached: true})
	if err == nil && !e.Dir {
		e, blocks, err = c.Locate(ctx, path)
	}
	if err != nil {
		return Stat{}, err
	}
	s := Stat{FileInfo: e.FileInfo(blocks), PathBase64: RawPath(e.Path)}
	if !e.Dir {
		s.CachedBytes = 0
	}
	for _, b := range blocks {
		s.CachedBytes += b.CachedBytes
	}
	if !e.Dir && e.Attr != nil && e.Attr.Inode != nil {
		if copies, err := c.Copies(ctx, path); err == nil {
			s.Copies = &copies
		}
	}
	s.RulesInForce, err = c.RulesAt(ctx, path)
	return s, err
}
