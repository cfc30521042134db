// Package feature names what this build can do that released ones cannot, and
// who in a cluster must know it before it may be used.
//
// An older master stops on a Raft command or a field that it does not know, and an older worker
// cannot follow new instructions. So every member announces the names of its features to the
// masters, outside of Raft, in messages whose unknown fields an older build ignores. The leader
// uses a feature once all members that need it have announced it; for one that is down, its
// last announcement counts. The first use is recorded in the replicated state. Until then a
// downgrade is possible, and afterwards a build without the feature is refused.
//
// A new feature is a constant and a line in All, and a call of the leader's
// useFeatures before what it brings is proposed or sent for the first time. A new
// option of under-stores is named in Options, and needs no such call.
//
// Invariants:
//   - A name is never changed and never used again for something else: it stands
//     in the state of clusters.
//   - The list only grows: a build that drops a feature cannot open the state of
//     a cluster that used it.
package feature

import "slices"

// The names of the features.
const (
	// SetUFS changes the options of a bound under-store.
	SetUFS = "ufs-set"
	// RebindUFS gives an under-store that is bound again the mount ID that it had,
	// and with it what is still cached of it.
	RebindUFS = "ufs-rebind"
	// SessionToken has temporary keys of S3 in environment variables.
	SessionToken = "ufs-session-token" //nolint:gosec // a name
	// LoadOptions has load jobs with lists, patterns, limits and schedules.
	LoadOptions = "load-options"
	// Notices keeps a log of invalidations: changes in the under-stores.
	Notices = "notices"
	// SyncInterval has an under-store listed again at intervals.
	SyncInterval = "ufs-sync-interval"
	// Rules says by path what stays in the cache.
	Rules = "rules"
	// Access keeps grants and tokens.
	Access = "access"
	// Generations keeps a group that was restored or recovered apart from the one before.
	Generations = "generations"
	// Writes changes under-stores.
	Writes = "writes"
	// ObjectOptions sets encryption, storage class, ACL and tags on what is written to S3.
	ObjectOptions = "ufs-object-options"
	// DirTimes keeps the modification times of directories in object stores.
	DirTimes = "directory-times"
	// JobOwners records who submitted a load job or a schedule.
	JobOwners = "job-owners"
	// ReadAhead turns read-ahead off for an under-store.
	ReadAhead = "ufs-read-ahead"
	// ClientUploads passes the multipart uploads of S3 clients through. It leaves nothing in the
	// cluster's state, so that its use is not recorded.
	ClientUploads = "client-uploads"
	// Native keeps files in the cluster itself: trees on the masters, and segments on the workers.
	Native = "native"
	// Locks keeps the file locks of mounts on the masters.
	Locks = "locks"
	// WriteBack lays trees over under-stores, and uploads what they hold.
	WriteBack = "write-back"
	// Snapshots lets files of trees share their bytes, or read them from objects of other under-stores.
	Snapshots = "snapshots"
	// CopyJobs has the workers copy trees between under-stores.
	CopyJobs = "copy-jobs"
	// Erasure keeps cold segments as Reed-Solomon shards.
	Erasure = "erasure"
	// Rounds has write-back upload in rounds, and buckets keep an attribute index.
	Rounds = "write-back-rounds"
	// IndexOption turns that index on or off for an under-store.
	IndexOption = "ufs-index"
	// CopyOptions has copy jobs with a limit on removals, a backup directory, or ignored ETags.
	CopyOptions = "copy-options"
	// JobAccounts records the local user to whom file modes apply in a copy or a snapshot.
	JobAccounts = "job-accounts"
	// LinkOrigins has trees keep symbolic links that are authorized by their targets.
	LinkOrigins = "link-origins"
	// ACLs has trees keep POSIX ACLs.
	ACLs = "acls"
	// Provisional has trees show a new file before its first commit, and remove it if none comes.
	Provisional = "provisional-files"
	// UploadETags has native files keep the ETag and the parts of their uploads by S3 clients.
	UploadETags = "upload-etags"
	// Truncations has trees order an O_TRUNC when it is called, and keep the versions that logs displace.
	Truncations = "pending-truncations"
	// Allocation has trees punch holes, reserve space, share extents between files, and make files without a name.
	Allocation = "allocation"
	// Savepoints has trees keep the drafts of open files, so that they outlive their workers.
	Savepoints = "savepoints"
	// Epochs has each leader begin an epoch, by which workers tell the histories of masters apart.
	Epochs = "epochs"
	// Checksums has each record of the masters' state end with a checksum.
	Checksums = "checksums"
	// Leases has mounts cache the directories of trees under read leases, for which a new leader waits.
	Leases = "directory-leases"
	// Inline has small commits carry their bytes, which the masters keep until they are moved into segments.
	Inline = "inline-bytes"
	// WAL has each master keep the newest entries of its Raft log in a write-ahead log.
	WAL = "raft-wal"
)

// Feature is something that all members of some kinds must know before it is
// used.
type Feature struct {
	Name string
	// Does says what it does, to follow "which": in messages and in `status`.
	Does string
	// ActivatedBy says what uses it first, for the reference.
	ActivatedBy string
	// Workers says that every worker must know it, beside the masters, who must
	// know each: one that lacks it is not let into the cluster any more.
	Workers bool
	// Options are the keys of options of under-stores that came with it: an older
	// worker or master cannot open an under-store that has one of them.
	Options []string
}

// All returns the features of this build, in the order of their making.
//
//nolint:funlen // a table
func All() []Feature {
	return []Feature{
		{
			Name: SetUFS, Does: "changes the options of a bound under-store",
			ActivatedBy: "`millrace ufs set`, or starting `millrace up` with changed `--ufs-opt`",
		},
		{
			Name: RebindUFS, Does: "gives an under-store that is bound again the cache that it had",
			ActivatedBy: "`millrace ufs add` of a previously unbound under-store that still has cached data. If a master lacks the feature, the cache starts empty. Unbinding with `millrace ufs rm --free` avoids the feature",
		},
		{
			Name: SessionToken, Does: "has temporary keys of S3 in environment variables", Workers: true, Options: []string{"session_token_env"},
			ActivatedBy: "the under-store option `session_token_env`",
		},
		{
			Name: LoadOptions, Does: "has load jobs with lists, patterns, limits and schedules", Workers: true,
			ActivatedBy: "`millrace load` with a pattern, more than 1,000 paths, or a flag that selects what or how to load; `millrace jobs set`; `millrace jobs retry` of more than 1,000 files",
		},
		{
			Name: Notices, Does: "keeps a log of changes in the under-stores",
			ActivatedBy: "`millrace sync`, `sync_interval`, `write=through`, bucket events, and a listing through the S3 gateway after a change was found",
		},
		{
			Name: SyncInterval, Does: "lists an under-store again at intervals", Workers: true, Options: []string{"sync_interval"},
			ActivatedBy: "the under-store option `sync_interval`",
		},
		{
			Name: Rules, Does: "says by path what stays in the cache", Workers: true,
			ActivatedBy: "`millrace rules set` and `millrace pin`",
		},
		{
			Name: Access, Does: "keeps grants and tokens",
			ActivatedBy: "`millrace access grant` and `millrace tokens create`",
		},
		{
			Name: Generations, Does: "keeps masters that were restored or recovered apart from the old ones",
			ActivatedBy: "`millrace masters restore` or `millrace masters recover --yes`; both also activate `notices`",
		},
		{
			Name: Writes, Does: "writes to under-stores", Workers: true, Options: []string{"write", "attributes", "abort_uploads_after"},
			ActivatedBy: "the under-store options `write`, `attributes` and `abort_uploads_after`",
		},
		{
			Name: ObjectOptions, Does: "sets encryption, storage class, ACL and tags on objects", Workers: true,
			Options:     []string{"sse", "sse_kms_key", "storage_class", "acl", "tags"},
			ActivatedBy: "the under-store options `sse`, `sse_kms_key`, `storage_class`, `acl` and `tags`",
		},
		{
			Name: DirTimes, Does: "keeps the modification times of directories in object stores",
			ActivatedBy: "the first change in a writable S3 bucket once all masters are up and have the feature. Until then writes work, but a leader change loses the directory times",
		},
		{
			Name: JobOwners, Does: "records who submitted a load job or a schedule",
			ActivatedBy: "the first schedule, or the first load by a caller with a certificate or token, once all masters are up and have the feature. Until then loads work, but a leader change loses their owners",
		},
		{
			Name: ReadAhead, Does: "turns read-ahead off for an under-store", Workers: true, Options: []string{"read_ahead"},
			ActivatedBy: "the under-store option `read_ahead`",
		},
		{
			Name: ClientUploads, Does: "passes the multipart uploads of S3 clients through", Workers: true,
			ActivatedBy: "nothing: it never prevents a downgrade. Until all members have it, the S3 gateway stages multipart uploads",
		},
		{
			Name: Native, Does: "keeps files in the cluster itself", Workers: true, Options: []string{"copies", "quota_bytes", "quota_inodes"},
			ActivatedBy: "binding `native:`, which also activates `writes` and `notices`",
		},
		{
			Name: Locks, Does: "keeps file locks across hosts",
			ActivatedBy: "the first `flock` or `fcntl` lock on a native or `write=through` path once all masters have the feature. Until then, and with the mount option `locks=local`, locks hold within one mount",
		},
		{
			Name: WriteBack, Does: "uploads files after their close has returned", Workers: true, Options: []string{"pending_limit", "markers"},
			ActivatedBy: "the first under-store with `write=back`, which also activates `native`",
		},
		{
			Name: Snapshots, Does: "keeps snapshots and clones", Workers: true,
			ActivatedBy: "the first snapshot or clone",
		},
		{
			Name: CopyJobs, Does: "copies trees between under-stores", Workers: true,
			ActivatedBy: "the first `millrace copy`, which also activates `load-options`",
		},
		{
			Name: Erasure, Does: "keeps cold native files erasure-coded", Workers: true, Options: []string{"encode_after"},
			ActivatedBy: "the option `encode_after` with any value, `millrace encode`, or the first encoding by age. That needs no command: with six failure domains it happens to native data that is unchanged for a week, once all members are up and have the feature. For data of an earlier version, the week begins when the leader does",
		},
		{
			Name: Rounds, Does: "uploads in rounds, and keeps links and modes in buckets",
			ActivatedBy: "the first change or flush under `write=back` once all masters have the feature, or binding a bucket that has an attribute index. The former needs no command",
		},
		{
			Name: IndexOption, Does: "turns the attribute index of a bucket on or off", Workers: true, Options: []string{"index"},
			ActivatedBy: "the option `index`",
		},
		{
			Name: CopyOptions, Does: "has copies with --max-delete, --backup-dir or --ignore-etags", Workers: true,
			ActivatedBy: "the first copy with `--max-delete`, `--backup-dir` or `--ignore-etags`",
		},
		{
			Name: JobAccounts, Does: "applies file modes to the copies and snapshots of local users",
			ActivatedBy: "the first copy, snapshot or clone by a user to whom modes apply",
		},
		{
			Name: LinkOrigins, Does: "authorizes symbolic links of unknown origin by their targets",
			ActivatedBy: "with security, the first link of unknown origin in a native or write-back path",
		},
		{
			Name: ACLs, Does: "keeps POSIX ACLs on native and write-back paths", Workers: true,
			ActivatedBy: "the first ACL in a native or write-back path, also one that a change, copy or snapshot finds in a local directory",
		},
		{
			Name: Provisional, Does: "shows new WebHDFS files before they are closed", Workers: true,
			ActivatedBy: "the first WebHDFS `CREATE` on a native or write-back path, once all have it",
		},
		{
			Name: UploadETags, Does: "keeps the ETags and parts of S3 uploads to native paths",
			ActivatedBy: "the first S3 upload to a native path, once all masters have it. That needs no command",
		},
		{
			Name: Truncations, Does: "orders O_TRUNC between mounts", Workers: true,
			ActivatedBy: "the first rewrite of a native or write-back file in a mount, or commit of a large open one, once all members have it. That needs no command",
		},
		{
			Name: Allocation, Does: "has fallocate, copy_file_range and O_TMPFILE in trees",
			ActivatedBy: "the first `O_TMPFILE`, `fallocate` or `cp` of a large file on such a path, once all masters have it. That needs no command",
		},
		{
			Name: Savepoints, Does: "lets open files outlive their workers", Workers: true,
			ActivatedBy: "the first write of an upgraded mount or client to a native or write-back path, once all members are up and have it. Open files then outlive their workers. That needs no command",
		},
		{
			Name: Epochs, Does: "recognizes masters that start from an old image", Workers: true,
			ActivatedBy: "the same write, or the next. Each leader then begins an epoch, which tells masters from an old image apart, and new IDs have 16 digits",
		},
		{
			Name: Checksums, Does: "checks each record of the masters' state when it is read",
			ActivatedBy: "the same write as `savepoints`, or a minute after all masters of a cluster with native or write-back paths have it. That needs no command. Each master then adds checksums to its records in the background",
		},
		{
			Name: Leases, Does: "lets mounts open cached files without asking the leader",
			ActivatedBy: "the first use of a native or write-back path by an upgraded mount, once `checksums` is active or if this build has bound the first such path. That needs no command. Mounts then hold read leases",
		},
		{
			Name: Inline, Does: "commits small files together with their bytes", Workers: true,
			ActivatedBy: "the same write, or the next. The masters then take the bytes of small writes",
		},
		{
			Name: WAL, Does: "keeps the newest Raft entries in a write-ahead log",
			ActivatedBy: "the same as `checksums`. Each master then appends to a write-ahead log, without a restart, unless its disk is nearly full",
		},
	}
}

// Find returns the feature of a name; ok is false if this build lacks it.
func Find(name string) (f Feature, ok bool) {
	all := All()
	i := slices.IndexFunc(all, func(f Feature) bool { return f.Name == name })
	if i < 0 {
		return Feature{}, false
	}
	return all[i], true
}

// OfOption returns the feature that an option of under-stores came with; "" for an
// option that the first release has.
func OfOption(key string) string {
	for _, f := range All() {
		if slices.Contains(f.Options, key) {
			return f.Name
		}
	}
	return ""
}

// Names returns what a member of this build announces.
func Names() []string {
	all := All()
	names := make([]string, 0, len(all))
	for _, f := range all {
		names = append(names, f.Name)
	}
	return names
}
