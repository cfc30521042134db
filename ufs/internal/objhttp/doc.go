// Package objhttp has the HTTP transport that the adapters of object stores share.
//
// Invariants:
//   - Every phase of an attempt has a timeout, also a body that stops.
//   - Bodies arrive as they were sent: nothing is decompressed.
package objhttp
