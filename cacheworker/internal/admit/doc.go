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
package admit
