// Package progress carries signs of progress from a long request up to the caller that would time
// it out, through the layers between them.
package progress

import "context"

type key struct{}

// With returns a context whose requests call report while they advance. report must be fast and
// safe for concurrent use.
func With(ctx context.Context, report func()) context.Context {
	return context.WithValue(ctx, key{}, report)
}

// Reporter returns the function that With was given, or nil.
func Reporter(ctx context.Context) func() {
	report, _ := ctx.Value(key{}).(func())
	return report
}
