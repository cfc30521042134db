// Package testmode tells a test how it is being run: in the quick gate (`make test`)
// or in the full suite, with which seed, and with which timers. docs/testing.md
// has the rules for using it.
//
// Invariants:
//   - Plain `go test` runs every test at its full size, with a fixed seed.
//   - Long and Alone are the only ways to leave a test out of a run. Command
//     testsum tells their marks from a skip, and reports them.
//   - In the full suite, every test runs at its full size. If the suite runs under the
//     race detector, those that call Bulk do so in a second run without it.
//   - The timers of all harnesses, also those in Python and JavaScript, come from
//     timers.env.
package testmode
