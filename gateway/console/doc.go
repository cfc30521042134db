// Package console owns the HTTP API of a master, /api/v1, and the web console that uses it.
//
// The API is a user of the SDK, so any master answers, whoever leads. One table (routes.go)
// makes both the handlers and the OpenAPI file. The console is the folder web: plain ES
// modules and one stylesheet, embedded as they are. Its types are generated from the OpenAPI
// file and checked by `make lint`. The folder browser has its tests in Chromium, and
// test/console has those of the API.
//
// Invariants:
//   - A request has its caller's rights, never the master's. The package judges no grant and
//     keeps no answer: it relays who calls (security.Transport.Relay), and the masters judge.
//   - No GET changes anything. Pages of other sites can neither change nor read anything,
//     also while security is off.
//   - The console loads nothing from elsewhere, and no text of a user becomes markup.
//   - Requests under way, their bodies, their time and the pages of lists are bounded.
package console
