// Package rpcconn has what all gRPC connections of the control plane have in
// common: those of clients and workers to masters, of masters to workers and to
// each other. They go directly, whatever the environment says of proxies.
//
// An error comes back as the one that the other end returned (package rpcerr). Keep-alive pings
// detect a dead peer while a call waits for it, and a peer that was down is reconnected within
// seconds of its return, however long it was down. A server counts the content of a request
// before it decodes it (codec.go). Replies with the bytes of files bypass protobuf's buffers (bulk.go).
//
// The calls that are made for each file share pooled call streams (api.CallService), which saves an HTTP/2 stream, its
// headers and a goroutine for each. If both ends are in one process, such a stream only authenticates its caller, and
// the messages go by channels.
//
// Invariants:
//   - No handler sees a call of another protocol number (protocol.go).
//   - A call has the same interceptors, metadata, deadline, bounds and errors on every transport. Nothing else of
//     its context reaches the handler.
//   - A call is sent again, the plain way, only if the server has certainly not begun it. If its stream breaks,
//     it is errs.Unavailable, and may have been carried out.
package rpcconn
