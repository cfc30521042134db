// Package local answers programs of this host on a Unix socket, as SPEC.md says. It
// is how languages without an SDK of their own read and write through Millrace.
//
// It owns the connections of its listener, and what their requests need: the room for
// answers, and the answers about recalls. Names, versions, routing and descriptors are
// the SDK's.
//
// A request goes through conn.go (frames), request.go (what was asked) and a file for
// each group of ops (read.go, open.go, list.go, jobs.go, watch.go, write.go, change.go), which
// append the answer's JSON to the connection's buffer (encode.go).
//
// Invariants:
//   - Each request is judged anew, as the user whom the kernel names (guard.go). Nothing is
//     read by a ticket before it is known to be of a path that he may read.
//   - A connection does one request at a time. Nothing of a request is kept behind it,
//     but in the tickets that clients carry, where some of the loads lie, and the one file
//     that the connection is writing.
//   - That file is committed only when the client says so. It is discarded when the connection
//     ends, or a request for it fails.
//   - Connections are shared among users (package fairshare). An idle one is closed only if the
//     client loses nothing by it: no file is being written, and no answer is unread (idle.go).
//   - Who is slow holds up nobody else: what a connection needs for small answers is its
//     own, and what it takes beyond that from the common room is taken without waiting.
//   - Descriptors go to those whom the kernel calls root, this process's user or one of
//     Deps.DescriptorUIDs.
//   - Every goroutine has ended when Run returns.
package local
