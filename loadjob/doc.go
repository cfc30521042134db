// Package loadjob owns what a load job is: its specification and state, how
// the files below its paths become items of work (Plan), the bookkeeping that
// makes its sums exact (Tracker), and how a worker runs a batch of items
// (RunTask). It knows no Raft, no RPC and no clock of its own except for the
// wait for unsettled files; the cachemaster commits its Progress, the
// cacheworker loads its bytes.
//
// Plan streams the listing in byte order and cuts it into items: one for a
// file of at most one block, one per block for a longer one, so that its
// blocks can go to their owners. Items may end in any order. The Tracker
// passes its cursor over a file only when that file and every one listed
// before it are done, and the sums that go with the cursor (Snapshot) count
// exactly the files that the cursor has passed. So a leader that takes over
// goes on from the committed cursor and sums, and counts no file twice.
//
// When all items are done, a Recheck lists the job again and has replaced files
// loaded in their new version, a bounded number of times.
//
// A copy job uses the same planner and tracker, with one item for each file and no Recheck. Its
// Loaded are the copied files, and its AlreadyCached the unchanged ones.
//
// One bad name does not stop the rest: a directory that cannot be listed, or a whole path of
// the job, counts as one file that failed. Names that have no place in a tree of files are
// reported and not counted. Every Failure is reported as it occurs.
//
// Invariants:
//   - Each listed file is counted once in Sums.Listed of files and once in one
//     of Loaded, AlreadyCached, Failed, Gone and NoRoom; its bytes likewise.
//   - Snapshot's sums and cursor are of the same moment. In it, and in every final state but
//     Canceled, listed = loaded + already cached + failed + gone + no space, in files and in
//     bytes.
//   - A file is AlreadyCached only if nothing of it was fetched. It is Gone
//     when it was not found or changed since it was listed, and nothing else
//     went wrong with it. A Recheck that lists it again counts it anew: as its
//     new version, or as Failed if it keeps changing.
//   - A file that did not stay in the cache until the job's end has Failed, as has one that did
//     not fit. In a job that is to fill the cache both are NoRoom.
//   - A file that several paths or patterns name is listed once. One that the
//     filters leave out is in no sum.
//   - At most Config.Window items and files are held at a time, however long
//     the listing and however slow its first file, if the emit function of
//     Plan waits for Tracker.Wait. A Recheck remembers a bounded number of versions.
package loadjob
