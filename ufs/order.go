package ufs

import (
	"context"
	"strings"
)

// CheckOrder is errs.Unsupported if a store is seen to list in no order: recursive and resumed
// lists rely on it. A store without such a check passes.
func CheckOrder(ctx context.Context, s Store) error {
	if v, ok := As[interface {
		CheckOrder(ctx context.Context) error
	}](s); ok {
		return v.CheckOrder(ctx)
	}
	return nil
}

// Key is what children of a directory are ordered by, byte by byte: the path, and a
// slash behind that of a directory. So what is below them comes in the same order.
func (i *Info) Key() string {
	if i.Type == Dir {
		return i.Path + "/"
	}
	return i.Path
}

// CompareKeys is strings.Compare for the keys of two children.
func CompareKeys(a, b *Info) int {
	n := min(len(a.Path), len(b.Path))
	if c := strings.Compare(a.Path[:n], b.Path[:n]); c != 0 {
		return c
	}
	return strings.Compare(a.keyFrom(n), b.keyFrom(n))
}

// keyFrom returns the key from byte n of the path on, without the slash at its end
// where that is not the first byte: names have none, so that nothing depends on it.
func (i *Info) keyFrom(n int) string {
	if n == len(i.Path) && i.Type == Dir {
		return "/"
	}
	return i.Path[n:]
}

// Has reports whether the list of the children of dir has one with this key, as far as
// Prefix and After say.
func (o *ListOptions) Has(dir, key string) bool {
	if !strings.HasPrefix(key, Join(dir, o.Prefix)) {
		return false
	}
	within := strings.HasSuffix(key, "/") && strings.HasPrefix(o.After, key) && key != o.After
	return o.After == "" || key > o.After || within
}
