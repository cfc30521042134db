// Package upgrade takes a cluster of each release to this build and back, one
// process at a time, under readers that compare every byte. It has tests alone.
//
// The releases are built from the repository's own history; see testenv.Release.
package upgrade
