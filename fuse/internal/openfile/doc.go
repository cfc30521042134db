// Package openfile is the open file of both kinds of node: its handle, how it is read, and the draft
// that it writes. The kind decides which version that is and how a draft is committed, through Ops.
//
// A file that is fully cached on this host is handed to the kernel, which then reads it without
// this process (passthrough.go). For other files, the client answers a READ (read.go) with
// bytes, or lends a local file from which they are spliced (reply.go).
//
// All descriptors of a node write to one Draft (draft.go, write.go). A close commits it if that process has
// written, or has emptied the file and has no other descriptor of it (lastclose.go).
//
// Invariants:
//   - All concurrent opens of a node use one mode, passthrough or copy, and one backing file, as
//     the kernel demands. The first open decides, and the last release ends it.
//   - A local file is used only if it has the right length. One that cannot be read is read
//     through the client instead.
//   - The mount allocates nothing for a READ but its context.
package openfile
