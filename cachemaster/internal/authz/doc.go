// Package authz decides who may call what on a master. An Authorizer intercepts every call,
// checks it against a table of all methods (policies.go), removes from the answer what the
// caller may not see (views.go), does the same by file modes (modes.go), and writes the audit log.
// Service manages grants and tokens.
//
// Invariants:
//   - A method that is not in the table is refused.
//   - A stream is authorized again for each message that it sends, so it ends with its token
//     or grant.
//   - A follower never refuses a call because of grants or tokens: its copy may be old, so it
//     refers the caller to the leader.
package authz
