// Package namespace owns what the masters know of names: it finds the under-store
// that a path belongs to, asks it, and keeps its answers in a bounded cache for as
// long as the under-store mount's freshness allows. It holds the open under-stores,
// and remembers which names their lists could not show.
//
// It knows the mount table (the plain types of package fsm), and neither Raft nor gRPC.
//
// namespace.go looks up single paths, list.go lists directories and trees, and ordered.go
// lists directories in byte order. They resolve a path to a mount (paths.go) and ask its
// provider (provider.go). The provider of under-stores consists of:
//
//	metacache.go                  the cache
//	listing.go                    listings that several callers share
//	listahead.go                  listing a directory whose names are looked up one by one
//	ranges.go, rangelist.go       listing key ranges instead, where directories are huge or tiny
//	prefetch.go                   giving clients what those have brought
//	walkahead.go                  listing directories ahead of a program that walks a tree
//	gather.go                     what a walk over a tree leaves in the cache
//	reconcile.go, keyorder.go     dropping the cached answers that a listing contradicts
//	refresh.go, relist.go         renewing what is in use before it expires
//	invalidations.go, written.go  expiring answers after changes by others and by this cluster
//
// Under write-back another provider merges a tree over that one (overlay.go, overlaylist.go). It
// alone answers from an expired cache, and only while the under-store is away (outage.go).
//
// A sync compares a tree (compare.go) with what was known (earlier.go), which is at best what
// the last sync found (baseline.go).
//
// Invariants:
//   - No answer is given that is older than the freshness of its mount allows. A time
//     counts from before the under-store was asked.
//   - What was asked for before a change of an under-store mount is never given after
//     that change, nor what was asked for before an invalidation or a write that covers it.
//   - When a listing yields a name, no cached answer contradicts it, or what it has passed over.
//   - Of a directory that is known in part, the cache tells what is there and never
//     what is not.
//   - That something is missing is never cached for longer than missing_ttl,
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
//   - Listing ahead of a tree walk makes at most twice as many requests in vain as were used.
//   - Listing key ranges for lookups at most doubles the price of the requests, renewals aside.
//   - Every goroutine is waited for by Close, or by Refresh.
//
// # Listing ahead
//
// When a program such as find walks a tree in S3, the leader lists the next directories ahead of it, up to 32 at a
// time. These listings expire and are invalidated like any other, and are refreshed only once they are used.
// Listing ahead begins after eight uncached directories in quick succession, and wastes at most two LIST requests
// for each one used.
//
// A loader that takes its names from a manifest looks up each file. After two lookups in a directory, the leader
// lists it. Where directories in S3 have more than 4,000 files, or fewer than 64 on average, it lists ranges of
// 1,000 keys instead, across directories. That begins after a few dozen lookups, and ranges in use are refreshed
// like directories. Refreshes aside, a reader of a few files pays at most double, with a LIST at 12 HEADs.
//   - The default master.metadata_cache_bytes holds the ranges of about 500,000 files. Raise it for a larger data
//     set, or the rest is looked up one by one.
//   - A name that a range lacks is looked up, so ranges hide no new file.
//   - Tiny directories are still listed one by one on SeaweedFS, with credentials that may list only with a
//     delimiter, and, after three lookups in one, under write=back. On MinIO a range costs a further request for
//     each level of directories.
//
// With max_requests, the concurrency of tree walks and ranges is at most a tenth of that rate. Both are off with
// read_ahead=off, freshness=always, a ttl below 2 s, or max_requests below 10.
package namespace
