// Package httpd is the HTTP server under the gateway's protocols, S3 and WebHDFS. It owns the
// connections (conn.go), the limits on requests (server.go), the transfer of a file's bytes
// (send.go, body.go), and the checks that keep web pages out (browser.go). It knows neither
// protocol, and authorizes nobody.
//
// Invariants:
//   - Connections and requests are bounded, and shared among users (package fairshare).
//   - A client that stalls loses its connection. One that makes progress may take any time.
//   - The position of a shared descriptor is never moved.
//   - Run waits for all its goroutines.
package httpd
