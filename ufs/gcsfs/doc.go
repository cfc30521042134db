// Package gcsfs is the under-store kind of Google Cloud Storage: a bucket, or a prefix of one. It makes the
// requests; package objstore makes files and directories of them.
//
// Bytes are read by the XML API, which sends a gzip-encoded object as it is stored. All else uses the JSON API.
// The version tag and the version ID are both the generation.
//
// The parts of an upload are hidden objects at the store's root, which the completion composes (parts.go).
// Resumable uploads would take them only in order, and those of the XML API take no conditions.
//
// In a hierarchical bucket, the folders of empty directories stand in for their marks (folders.go).
//
// Invariants:
//   - Opening asks nothing of the network.
//   - Tokens are sent only over https or to loopback.
//   - Every body has a CRC-32C, so the server refuses one that was damaged or cut off.
package gcsfs
