// Package rpcconn has what all gRPC connections of the control plane have in
// common: those of clients and workers to masters, of masters to workers and to
// each other. They go directly, whatever the environment says of proxies.
//
// An error comes back as the one that the other end returned (package rpcerr). Keep-alive pings
// detect a dead peer while a call waits for it, and a peer that was down is reconnected within
// seconds of its return, however long it was down. A server counts the content of a request
// before it decodes it (codec.go). Replies with the bytes of files bypass protobuf's buffers (bulk.go).
package rpcconn
