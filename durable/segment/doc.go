// Package segment owns the files in which a worker keeps the bytes of native under-stores:
// replicas of segments, which are append-only sequences of checksummed records (FORMAT.md).
// It knows nothing of the cluster.
// Which segments exist, and which of their bytes count, is for the masters to say.
//
// Invariants:
//   - Bytes that Append has returned never change.
//   - After Sync has returned nil, all that was appended before it survives a power cut, and so
//     does the segment's name. Concurrent calls share one fsync.
//   - After a failed fsync a segment takes and confirms nothing more: the kernel reports such a
//     failure only once.
//   - Reads return the bytes that were appended at that place, or an error. AppendRecords takes only
//     records that belong at that place.
//   - Appends leave a reserve of the disk free, so that masters on it can still remove files.
//   - A segment that Create has returned is removed only by Remove.
package segment
