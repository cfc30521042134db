// Package namespace owns what the masters know of names: it finds the under-store
// that a path belongs to, asks it, and keeps its answers in a bounded cache for as
// long as the under-store mount's freshness allows. It holds the open under-stores,
// and remembers which names their lists could not show.
//
// Who may ask, and how a question and its answer travel, is the business of package
// cachemaster: this one knows the table of under-store mounts (the plain types of
// package fsm), and neither Raft nor gRPC.
//
// The files: namespace.go answers looks at single paths, list.go lists directories and
// trees, ordered.go directories in byte order and parts of them,
// paths.go is the arithmetic of paths and mounts. Each mount
// resolves to a provider (provider.go). Behind that of under-stores are the cache
// (metacache.go), listings that several callers follow at once (listing.go), the
// listing of a directory whose names are looked at one by one (siblings.go), what a
// walk over a tree leaves in the cache (gather.go), and the renewal of what is in use
// before its time ends (refresh.go) or after missing_ttl (relist.go). notices.go holds
// answers against the log of changes, and written.go against what this cluster wrote.
// A sync compares a tree (compare.go) with what was
// known (earlier.go), which is at best what the last one found (baseline.go).
//
// Invariants:
//   - No answer is given that is older than the freshness of its mount allows. A time
//     counts from before the under-store was asked.
//   - What was asked for before a change of an under-store mount is never given after
//     that change, nor what was asked for before a notice or a write that covers it.
//   - Of a directory that is known in part, the cache tells what is there and never
//     what is not.
//   - That something is missing is never believed for longer than missing_ttl,
//     whatever the freshness. A listing is given for its ttl; with freshness "never" for
//     missing_ttl, and beyond that only while the under-store is away.
//   - Calls that ask for the same thing at the same time share one request, and a caller
//     that gives up takes it from nobody. Lists of trees are not shared, and neither is
//     a part of a directory's list, unless it is the first.
//   - A part of a list costs the under-store no more requests than it has pages, and
//     none if the whole directory is known. A store that reads all of a directory for
//     each part (ufs.ReadsWhole) does so once for the first one, which keeps the whole, and again
//     only if that is longer than max_listing_entries or no longer fresh.
//   - Renewals are asked for while Refresh runs, which is while this master leads, and
//     within any hour no more than refresh_lists_per_hour allows.
//   - Every goroutine is waited for by Close, or by Refresh.
package namespace
