// Package scheduler runs load and copy jobs and their schedules on the leader, and serves the calls
// about them. Package loadjob plans a job and keeps its accounts; this one gives out slots,
// sends tasks to workers, and commits the progress.
//
// Invariants:
//   - A job's committed sums count exactly the files up to its committed cursor, so a new
//     leader goes on without counting any twice.
//   - The names of what failed are on a majority of the masters before the progress that
//     counts them is committed.
//   - A load succeeds only after every worker that may have files of it has confirmed that
//     they are still cached, or does not know the question.
package scheduler
