package s3

import (
	"slices"
	"strings"

	"millrace/client"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
)

// stores are the under-store mounts at, above and below a path, in byte order of their paths.
type stores []client.UFSMount

func storesAt(sorted []client.UFSMount, p string) stores {
	return slices.DeleteFunc(slices.Clone(sorted), func(m client.UFSMount) bool { return !nspath.Within(p, m.Path) && !nspath.Within(m.Path, p) })
}

// of returns the under-store that has p; nil if there is none.
func (all stores) of(p string) *client.UFSMount {
	for i := len(all) - 1; i >= 0; i-- {
		if nspath.Within(p, all[i].Path) {
			return &all[i]
		}
	}
	return nil
}

// inS3 reports whether p is in an S3 under-store.
func (all stores) inS3(p string) bool {
	m := all.of(p)
	return m != nil && ufskind.Of(m.URI).S3API
}

// inBucket reports whether p is in an object store.
func (all stores) inBucket(p string) bool {
	m := all.of(p)
	return m != nil && ufskind.Of(m.URI).Bucket
}

// isNative reports whether p is in a native under-store.
func (all stores) isNative(p string) bool {
	m := all.of(p)
	return m != nil && m.URI == ufskind.NativeURI
}

// writesBack reports whether p is in an under-store whose changes go into the cluster's tree.
func (all stores) writesBack(p string) bool {
	m := all.of(p)
	return m != nil && m.WriteBack
}

// isServers reports whether an S3 server has the current state of p, and takes its changes.
func (all stores) isServers(p string) bool { return all.inS3(p) && !all.writesBack(p) }

// originPrefix returns how the keys below a directory in S3 begin at its server.
func (all stores) originPrefix(dir string) string {
	m := all.of(dir)
	_, bound := ufskind.Split(m.URI)
	rel, _ := nspath.Rel(dir, m.Path)
	var prefix strings.Builder
	for _, part := range []string{bound, rel} {
		if part != "" {
			prefix.WriteString(part + "/")
		}
	}
	return prefix.String()
}

func isWritable(m client.UFSMount) bool { return m.WriteBack || m.Options["write"] == "through" }

// anyWritable reports whether one of them has write=through or write-back.
func (all stores) anyWritable() bool { return slices.ContainsFunc(all, isWritable) }
