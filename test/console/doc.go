// Package console tests the HTTP API on real clusters, and holds each answer against the
// OpenAPI file. The tests in a browser are in gateway/console/browser.
package console
