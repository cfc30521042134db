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
