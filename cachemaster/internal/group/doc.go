// Package group manages the masters as a group: it bootstraps the Raft group or waits to be
// added to it, finds the other masters, announces this one to the leader, and serves the calls
// that add, remove and list masters.
//
// Invariants:
//   - An empty disk takes part in two cases only: the group is bootstrapped with it, or the
//     group does not count on this master (bootstrap.go). So no vote is given twice, and
//     nothing that was acknowledged is lost with a disk.
//   - A master that meets one of a later generation stops for good (generation.go).
//   - A damaged master keeps its files until a majority of the others has removed it (rebuild.go).
//   - No master is removed if the others could not form a majority.
package group
