// Package outage says, by a call's context, what happens when it times out for lack of masters or workers.
// By default it fails, and so does its writer. Mounts choose Soft or Hard, as with NFS.
package outage

import (
	"context"

	"millrace/internal/errs"
)

type key struct{}

// Soft returns a context in which such a call fails, while its writer keeps what it has taken.
func Soft(ctx context.Context) context.Context {
	return context.WithValue(ctx, key{}, struct{}{})
}

// Hard is Soft for calls that go on until their context ends. report is told of each timeout.
func Hard(ctx context.Context, report func(error)) context.Context {
	return context.WithValue(ctx, key{}, report)
}

// IsHard reports whether ctx is of Hard.
func IsHard(ctx context.Context) bool {
	_, hard := ctx.Value(key{}).(func(error))
	return hard
}

// Is reports whether an error, which may be nil, is of a kind that the return of servers may mend.
func Is(err error) bool {
	kind := errs.KindOf(err)
	return kind == errs.Unavailable || kind == errs.Timeout || kind == errs.NotLeader || kind == errs.Throttled
}

// Pauses reports whether a writer is to outlast an error.
func Pauses(ctx context.Context, err error) bool {
	return Is(err) && ctx.Err() == nil && ctx.Value(key{}) != nil
}

// Waits reports whether a call is to be repeated after an error.
func Waits(ctx context.Context, err error) bool {
	if !Pauses(ctx, err) {
		return false
	}
	report, hard := ctx.Value(key{}).(func(error))
	if hard {
		report(err)
	}
	return hard
}
