// Package admit decides when a worker may fetch or upload. It knows nothing of files or origins.
//
// Every request to an under-store or a peer needs a [Permit] of the [Semaphore]. Before that, an
// item of a load job needs a place among the [Loads], and pays for its bytes at its [Job].
// Below the configured limits, an origin's [Window] says how many requests are useful. Uploads
// have a Semaphore and windows of their own.
//
// Invariants:
//   - Requests and bytes in flight are bounded. At the bounds, reads go before read-ahead,
//     loads and repairs, in this order.
//   - A reader never waits for a job's bandwidth or for a load slot.
//   - A slow or frozen under-store takes neither the capacity nor the turn of the others.
//   - Loads always make progress.
//
// # Priority of reads over loads
//
// A worker limits loads to a share of its requests to each under-store and to peers, which also limits their
// network and disk use.
//
// Without readers, loads may have the window in flight: at least 16 requests, and at most 7/8 of fetch_concurrency
// and of one under-store's share of max_inflight_bytes. Within 0.5 s of a read they get 1/8 of the window: at least
// 8 requests, at most 1/8 of fetch_concurrency, 2 MiB for each, and at most 1/16 of max_inflight_bytes.
//
// Loads always get at least one request. When readers arrive, transfers beyond the lower limit pause after their
// current page. A read counts only if the worker cannot answer it immediately from memory; reads by passthrough or
// descriptors are not seen. Data that a reader is waiting for is exempt from these limits and from the job's
// bandwidth limit.
//
// Jobs share load_concurrency: the job with the fewest items in flight goes next.
package admit
