// Package upgrade checks the two kinds of upgrade. It has tests alone.
//
// A cluster of each release is killed, and this build opens all that it has stored. Processes of a release
// and of this build refuse each other. Two builds with one protocol number replace each other under readers.
//
// The releases are built from the repository's own history; see testenv.Release.
package upgrade
