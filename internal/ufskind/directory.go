package ufskind

import "strings"

// Directory is a directory that every host has at the same path.
func Directory() Kind {
	return Kind{Scheme: "file", FileSystem: true, Links: true, Local: true, CheapReads: true}
}

// LocalPath returns the path that the URI of a Local kind names.
func LocalPath(uri string) (path string, ok bool) {
	_, path, _ = strings.Cut(uri, "://")
	return path, Of(uri).Local
}
