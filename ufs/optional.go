package ufs

import "context"

// Ready waits until a store can send requests, which may take a minute if a program has to
// supply the credentials. It says nothing about the server, so a timeout for the server's
// answer should start after it.
func Ready(ctx context.Context, s Store) error {
	if v, ok := As[interface {
		Ready(ctx context.Context) error
	}](s); ok {
		return v.Ready(ctx)
	}
	return nil
}

// ReadsWhole reports whether a store reads a directory to its end for each part of its
// listing. A caller that needs several parts should then keep the whole listing.
func ReadsWhole(s Store) bool {
	v, ok := As[interface{ ReadsWhole() bool }](s)
	return ok && v.ReadsWhole()
}

// HasACLs reports whether the objects of a store may have ACLs, which a Copier keeps and a Put under a new name lacks.
func HasACLs(ctx context.Context, s Store) bool {
	v, ok := As[interface {
		HasACLs(ctx context.Context) bool
	}](s)
	return ok && v.HasACLs(ctx)
}

// Locations returns names of a path, in the form of absolute paths, that do not depend on how its
// store was configured. If a location of one path is at or below a location of another, so is the
// path itself, also across stores of one kind. The reverse does not hold: a server may have
// several addresses.
func Locations(s Store, path string) []string {
	if v, ok := As[interface{ Locations(path string) []string }](s); ok {
		return v.Locations(path)
	}
	return nil
}
