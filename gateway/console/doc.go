// Package console owns the HTTP API of a master, /api/v1, and the web console that uses it.
//
// The API is a user of the SDK, so any master answers, leader or not. One table (routes.go)
// makes both the handlers and the OpenAPI file. The console is the folder web: plain ES
// modules and one stylesheet, embedded as they are. Its types are generated from the OpenAPI
// file and checked by `make lint`. The folder browser has its tests in Chromium, and
// test/console has those of the API.
//
// Invariants:
//   - A request has its caller's rights, never the master's. The package checks no grant and
//     caches no answer: it relays the caller's identity (security.Transport.Relay), and the
//     masters authorize.
//   - No GET changes anything. Pages of other sites can neither change nor read anything, even
//     while security is off.
//   - The console loads nothing from elsewhere, and no text of a user becomes markup.
//   - Concurrent requests, their bodies, their duration and the pages of listings are bounded.
package console
