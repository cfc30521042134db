// Package security is the one way in which the processes of Millrace connect to each other
// over TCP, and learn who is at the other end. gRPC, Raft, the data plane and the HTTP
// servers all go through a Transport, which whoever starts a role opens and passes on.
// Unix sockets pass through it as they are.
//
// A Transport is off until certificates lie in its directory. Then it dials TLS 1.3 first, and
// accepts both TLS and plaintext on one port, since a TLS record begins with a byte that none
// of our protocols begins with. The mode "required" refuses plaintext, and "auto" uses it only
// within this host.
//
// An identity is the one URI of a certificate, spiffe://CLUSTER/millrace/ROLE/NAME. Chain,
// cluster and role are verified, host names are not. A server completes the handshake with
// every peer and records in the Caller why it is refused, so that each protocol can report the
// cause in its own way. Servers must check Caller.Refused first.
//
// A caller without an identity is known by uid if it is on this host: see Caller.User. Servers must
// call its Admit before they serve a caller who has shown no certificate, token or key.
//
// A worker may agree in the handshake to leave file data unencrypted: see Bulk.
//
// Invariants:
//   - A token is sent over TLS alone, and only to a verified master.
//   - What a master asks for a caller of its HTTP API never has the master's own rights: see Relay.
//   - A peer whose certificate is wrong is never retried in plaintext.
//   - Files that are damaged, half replaced or removed change nothing in a running process.
//   - A connection does not outlive what it was trusted for: it is closed when its peer's
//     certificate has expired, its authority is removed, or security goes on.
package security
