// Command chaos runs a Millrace cluster of three masters and seven workers as
// real processes before a real S3 server and, where there is Java, a real HDFS,
// does to it at random whatever machines, disks and networks do, and checks all
// the time that nobody notices.
//
// Meanwhile readers read at random and compare every byte with the source,
// writers write, append, change, rename and remove files by the SDK and on mounts,
// also over objects of other programs, callers bind and unbind under-stores and start
// load jobs, and load jobs run to their ends. As many writers work on a native
// under-store with three copies: they also append with fsync, and write files of
// several segments. Programs on the mounts raise two counters there, under flock and
// under fcntl. Snapshots and clones are made of a directory that a writer keeps changing.
// Native files are erasure-coded after 20 s, and some at once. As many writers again do what the native ones do with write=back and three
// copies, half of them beginning with objects of other programs. They also save, rename
// and remove checkpoint directories with a marker, and flush now and then. At the first
// violation it exits 1 and prints the seed, with which it makes the same decisions again;
// when they fall is up to the machine.
//
// # What goes wrong
//
//   - The leader, any master and any worker: kill -9, SIGSTOP for 10 s, restart.
//   - Their machines: the power of any one is cut, and of all at once; any
//     master and any worker comes back with an empty disk; the disk of the leader
//     and of any worker answers EIO, or ENOSPC, to reads and writes.
//   - The disk of the leader hangs or is full, and another must lead within 15 s; that of a worker hangs
//     or dies, and its copies must be made elsewhere (baddisks.go).
//   - The disk of a worker's segments is full, and they must move; a worker loses one of two disks (space.go).
//   - The disk of a worker is so slow that a free takes 15 s, which must succeed (slowdisk.go).
//   - Images: all masters, or a worker, start from old copies of their directories; a clone of a
//     worker starts; a worker starts without the disk of its segments (images.go).
//   - A bit flips in a master's state or in its Raft log. No master may report any other damage.
//   - Native data: a bit of a replica flips. After that, and after a worker's disk was
//     lost or has failed, no other worker's is touched until all has three copies again.
//   - The network: the leader alone; the leader with half of the workers;
//     clients lose a worker; links that lose packets.
//   - All masters and workers are killed, and each starts with the IP address of another one.
//   - The under-stores: S3 answers 500, 503, half bodies, slowly, or ends
//     connections; the way to it is delayed, held up, cut, and swallowed by a TCP
//     proxy; it is away for 5 to 20 s; a DataNode and the NameNode of HDFS are killed.
//   - Answers to requests that change S3, beside all else: a 200 without its result or
//     ETag, whether or not the server made the change; a connection that is closed after
//     it did (answers.go).
//   - Disks: a worker's is full; a bit of a cached file flips; a DataNode is
//     frozen.
//   - Mounts, beside all else: kill -9; SIGSTOP for 15 to 23 s, which ends the lease of their locks.
//
// One of each of the four groups, masters, workers, under-stores and disks, goes
// wrong at a time, so that a majority of the masters and two workers are well, and
// most of the time all but two processes. The power cut of all, old masters and new addresses are the exceptions.
// They, the other images, lost and bad disks, and flipped bits of a replica and of a master happen once more at the end.
//
// # What is checked
//
//   - Every byte that a reader gets; that no read fails. A reader may see an error
//     only if the file's under-store was in trouble during its read. That one
//     DataNode is dead or frozen is none: two others have each block.
//   - What was confirmed to a writer is in the bucket, as a plain client reads it: at
//     once, and again at the end, when the cluster must serve it too. A write may fail,
//     since a draft is on one worker; it then leaves the old or the new version, whole.
//     Most writes must succeed, and all of those at the end.
//   - What was confirmed to a native writer is read back by another client: at once,
//     later at random, and at the end, from emptied caches. A change that failed was done
//     whole or not at all; on a mount, a file that only grew may have a part of it.
//     At the end no copy is missing, and fsck finds nothing.
//   - A snapshot or clone shows one instant between its call and its return, also when it is read
//     again later. One that has failed is not there.
//   - Encoded files are read from their shards all the time, and at the end without two workers.
//   - The same for write=back, where a read may wait for S3. After each flush, a plain client
//     finds exactly what was confirmed, and at the end also what the cluster shows of the
//     changes that failed. There is no conflict. When a marker reaches the server, that has
//     the files of its checkpoint. While jobs rotate checkpoints, the file latest in the bucket
//     always names a whole one.
//   - Each holder of a counter's lock finds all increments that were confirmed, none twice.
//     EIO and ENOLCK leave an increment uncertain. At the end no lock is left.
//   - A file with a flipped bit in one replica is read right, and after an fsck that
//     replica is replaced.
//   - Changes of the mount table and load jobs are linearizable, and what was
//     acknowledged is there at the end.
//   - Median of the times from a kill of the leader to the next change of the
//     mount table: at most 3 s.
//   - A flipped bit is found, and counted, when its page is read on a path that
//     checks. Bits are flipped in files that one worker alone has, and whole, of
//     an under-store mount with verify=always alone: readers elsewhere are promised
//     less. All else is well meanwhile.
//   - With a frozen DataNode, and all else well, a file that is not cached is
//     read whole within 8 s: another DataNode is asked after 2 s.
//   - A load job reaches its end, and its sums prove it.
//   - At the end all is well again: every object is read, every process ends
//     cleanly.
//
// A worker on a disk that fails cannot start, and cannot end cleanly: nobody asks
// it to, and its disk must be in use again soon after it is well. A change that failed for want of a leader, or in time, may have been done: it
// counts as either. Slow reads are told, and are no violation.
//
// # The profile soak
//
// With -profile soak there is one host instead: a master, a worker and a mount, which are killed,
// stopped and started again. Objects are replaced and deleted under readers through the mount and
// by the command line, each of whom must get one version that may be current. The cache holds a
// quarter of the data on a disk and an eighth in memory. Others fill both up, the disk loses what
// was written to it, and S3 fails as above. It needs root.
//
// # The profile maintenance
//
// Three hosts have a master, a worker, a hard mount and a PyTorch job each (job.py). Every process is replaced
// by another build, and the masters are away for half of the duration. No call may fail, and logs and
// checkpoints must be those of the same training in memory. Then two mounts are each handed over 100 times
// and killed 100 times under readers, whose failed calls are counted. It needs root and PyTorch.
//
// # Where
//
// As root it has mounts and a network of its own, and each process a network
// namespace and a boot ID, which make it another machine to all others: packets
// are lost without a word. Nothing of that has a name outside or outlives the
// program. A power cut is one of an ext4 in a file, by its shutdown call; the
// process is killed and its host has another boot ID afterwards. Lost packets need
// nf_tables, disks that fail strace, HDFS Java; what cannot be done is said at the
// start.
//
// Without root the cluster is on loopback, without faults of the network between
// its processes, full disks and power cuts.
//
// Clocks do not jump: the kernel gives a process no wall clock of its own (time
// namespaces have the monotonic and the boot clock alone), and the machine's is
// not ours. What is compared with another time within a process is compared by the
// monotonic clock, which no setting moves; tickets alone have a wall clock's time,
// with 5 minutes of skew. Tests of the packages set the clock back.
package main
