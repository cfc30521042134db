package s3

import (
	"errors"
	"slices"
	"strings"

	"millrace/gateway/judge"
	"millrace/internal/access"
)

// seenBy returns the part of a bucket that a caller may see, or nil. b may be nil.
func (b *bucket) seenBy(who *judge.Caller) *bucket {
	hidden := func(o binding) bool { return !who.Sees(o.path, true) }
	if b == nil || who.ReadsAll() || b.clash == "" && !slices.ContainsFunc(b.bindings, hidden) {
		return b
	}
	seen := &bucket{region: b.region, bindings: slices.DeleteFunc(slices.Clone(b.bindings), hidden)}
	if len(seen.bindings) == 0 {
		return nil
	}
	if b.clash != "" {
		seen.clash = "Two servers have a bucket of this name. Say in gateway.s3.buckets which names they have here."
	}
	return seen
}

// authorizeRead refuses a key that a caller may not read, without looking it up. A directory
// above the caller's grants is reported as missing instead: clients request it as an object
// before they list it.
func (b *binding) authorizeRead(who *judge.Caller, key string) error {
	if who.May(access.Read, b.path) {
		return nil
	}
	rel, inside := strings.CutPrefix(strings.TrimSuffix(key, "/"), b.prefix)
	if !inside || !isPath(rel) {
		return withoutPath(key)
	}
	p := b.below(rel)
	err := who.Check(access.Read, p)
	if err != nil && who.Sees(p, true) {
		return noSuchKey(key)
	}
	return err
}

// fileFor returns the path of a key's file, if the caller may read it.
func (b *binding) fileFor(who *judge.Caller, key string) (string, error) {
	if err := b.authorizeRead(who, key); err != nil {
		return "", err
	}
	p, err := b.file(key)
	if errors.Is(err, errNoPath) {
		return "", withoutPath(key)
	}
	return p, err
}
