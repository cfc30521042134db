// Package records reads and writes the tables of the masters' state file, so that damage is found
// and never returned. A table is a bbolt bucket. FORMAT.md has the layout.
//
// Each table has a digest: the sum of its records' hashes, kept current with each change. Verify
// compares the records with it, and masters compare it with each other. Earlier releases ignore digests.
//
// After AddChecksums each record also has a checksum, and a link to the key before it. Every read
// checks both, so it also finds that a record is missing. Earlier releases cannot read those.
//
// Invariants:
//   - A digest depends on keys and values alone: not on the order of changes, nor on checksums.
//   - No change repairs a digest or a link, so damage stays visible.
//   - After its first error a table reads as empty and takes no changes.
package records
