// Package cacheworker is the worker. It serves files from the cache directories of its host,
// fetches what they lack, and takes the files that clients write.
//
// This package wires the parts together (worker.go) and answers clients and masters. The parts
// are packages of their own, none of which knows the Worker:
//
//	internal/fetch       in-flight fetches into the tier, and the cache bypass
//	internal/origin      where the bytes of a miss come from: peers, then the under-store
//	internal/layout      the holes and edited files of trees, which are not cached (edited.go serves them)
//	internal/admit       when a request or an item of a load may start
//	internal/loader      the tasks of load jobs
//	internal/copier      the tasks of copy jobs (copy.go connects it)
//	internal/report      registration, heartbeats and block reports for each master
//	internal/mounttable  the under-store mounts and their open stores
//	internal/placement   which worker owns a block
//	internal/referral    which holder sends a page of a large file to which worker (refer.go connects it)
//	internal/native      trees (native, write-back): drafts, commits and reads, on package replica
//	internal/durabledir  whether the place of their segments is fit for them
//	internal/upload      the leader's attempts to bring keys of an under-store to their state in a tree
//	internal/sender      the window, retries and stall timeout of all uploads
//	writes               write-through: drafts, uploads and commits
//
// A read (read.go) goes over its extent piece by piece. It pins a piece in the tier, asks the
// fetcher for what is missing, and answers in order while pages arrive. Sequential readers get
// read-ahead (ahead.go). A local reader of another worker's file is declined unless the tier admits a
// copy (replica.go), for which the owner may have seen the evidence (crowd.go). Programs on this host may instead get a descriptor of a file that is
// cached whole (descriptor.go), or of one that is still being filled (inplace.go). What other
// hosts read most is counted (heat.go), and small files among it are kept in memory
// (hotfiles.go). While security is on, every request is authorized (authorize.go).
//
// A write (write.go) is authorized and passed to package writes, or to package native (native.go).
//
// Masters call the worker through rpc.go, and see it as member.go describes it. The worker saves
// its identity (identity.go) and the cluster's rules (rules.go) in its data directory, frees or
// refreshes the files that reach the age of a rule (expiry.go), and reads damaged pages again
// for the tier's scrubber (repair.go).
//
// Invariants, beside those of the parts:
//   - While security is on, nothing in a reader's ticket is trusted. Its path is checked against
//     the principal's rights, its ID and block size against path and mount, and the under-store
//     says whether its version may be cached.
//   - What cannot be cached, for lack of space or because its version is unsettled, is served
//     all the same.
//   - A hot file is served from memory only if the tier has it at that moment.
//   - A slow or frozen under-store delays neither cached reads nor other mounts. Its own readers
//     can give up, and the worker can stop.
//   - A stop takes bounded time. The masters are told that the worker leaves, and then what it
//     holds.
//   - The start epoch grows at each start.
//   - Without a master the worker serves every mount that it knows, under the last rules that it
//     received.
//
// # A miss
//
// Its cache starts empty. On a miss, it prefers other workers to the under-store:
//  1. It asks any master which worker has the whole block. It has one such request in flight, and batches further
//     blocks into the next.
//  2. It reads the missing pages, with their checksums, from that peer. The peer answers from its cache or
//     declines immediately; it never forwards the request.
//  3. It fetches the rest from the under-store. It also does so without a master, after a stale hint, or if the
//     peer does not answer within peer_timeout (1 s), in which case it avoids that peer for a while.
//  4. Data that does not fit, or cannot be written to a failing disk, goes to the reader uncached.
package cacheworker
