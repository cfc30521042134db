// Package local serves programs of this host on a Unix socket, with the protocol of SPEC.md.
// Languages without an SDK of their own read and write through Millrace this way.
//
// It owns the connections, the memory for answers, and the forwarding of recalls. Names,
// versions, routing and descriptors are left to the SDK.
//
// A request goes through conn.go (frames), request.go (parsing) and a file for each group of ops
// (read.go, open.go, list.go, jobs.go, watch.go, write.go, change.go, pending.go), which append the
// answer's JSON to the connection's buffer (encode.go).
//
// Invariants:
//   - Each request is authorized anew, for the user that the kernel reports (authorize.go). A
//     ticket is used only once it is known to belong to a path that this user may read.
//   - A connection handles one request at a time. No state outlives a request, except the tickets
//     that clients carry, the roots of some load jobs, and the one file that the connection is
//     writing.
//   - That file is committed only when the client says so. It is discarded when the connection
//     ends, or a request for it fails.
//   - Connections are shared among users (package fairshare). An idle one is closed only if the
//     client loses nothing by it: no file is being written, and no answer is unread (idle.go).
//   - A slow client delays no other: each connection has its own memory for small answers, and
//     never waits for the shared budget.
//   - Descriptors are passed only to root, this process's user and Deps.DescriptorUIDs.
//   - Every goroutine has ended when Run returns.
package local
