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
	// Workers says that every worker must know it, beside the masters, who must
	// know each: one that lacks it is not let into the cluster any more.
	Workers bool
	// Options are the keys of options of under-stores that came with it: an older
	// worker or master cannot open an under-store that has one of them.
	Options []string
}

// All returns the features of this build, in the order of their making.
func All() []Feature {
	return []Feature{
		{Name: SetUFS, Does: "changes the options of a bound under-store"},
		{Name: RebindUFS, Does: "gives an under-store that is bound again the cache that it had"},
		{Name: SessionToken, Does: "has temporary keys of S3 in environment variables", Workers: true, Options: []string{"session_token_env"}},
		{Name: LoadOptions, Does: "has load jobs with lists, patterns, limits and schedules", Workers: true},
		{Name: Notices, Does: "keeps a log of changes in the under-stores"},
		{Name: SyncInterval, Does: "lists an under-store again at intervals", Workers: true, Options: []string{"sync_interval"}},
		{Name: Rules, Does: "says by path what stays in the cache", Workers: true},
		{Name: Access, Does: "keeps grants and tokens"},
		{Name: Generations, Does: "keeps masters that were restored or recovered apart from the old ones"},
		{Name: Writes, Does: "writes to under-stores", Workers: true, Options: []string{"write", "attributes", "abort_uploads_after"}},
		{
			Name: ObjectOptions, Does: "sets encryption, storage class, ACL and tags on objects", Workers: true,
			Options: []string{"sse", "sse_kms_key", "storage_class", "acl", "tags"},
		},
		{Name: DirTimes, Does: "keeps the modification times of directories in object stores"},
		{Name: JobOwners, Does: "records who submitted a load job or a schedule"},
		{Name: ReadAhead, Does: "turns read-ahead off for an under-store", Workers: true, Options: []string{"read_ahead"}},
		{Name: ClientUploads, Does: "passes the multipart uploads of S3 clients through", Workers: true},
		{Name: Native, Does: "keeps files in the cluster itself", Workers: true, Options: []string{"copies", "quota_bytes", "quota_inodes"}},
		{Name: Locks, Does: "keeps file locks across hosts"},
		{Name: WriteBack, Does: "uploads files after their close has returned", Workers: true, Options: []string{"pending_limit", "markers"}},
		{Name: Snapshots, Does: "keeps snapshots and clones", Workers: true},
		{Name: CopyJobs, Does: "copies trees between under-stores", Workers: true},
		{Name: Erasure, Does: "keeps cold native files erasure-coded", Workers: true, Options: []string{"encode_after"}},
		{Name: Rounds, Does: "uploads in rounds, and keeps links and modes in buckets"},
		{Name: IndexOption, Does: "turns the attribute index of a bucket on or off", Workers: true, Options: []string{"index"}},
		{Name: CopyOptions, Does: "has copies with --max-delete, --backup-dir or --ignore-etags", Workers: true},
		{Name: JobAccounts, Does: "applies file modes to the copies and snapshots of local users"},
		{Name: LinkOrigins, Does: "authorizes symbolic links of unknown origin by their targets"},
		{Name: ACLs, Does: "keeps POSIX ACLs on native and write-back paths", Workers: true},
		{Name: Provisional, Does: "shows new WebHDFS files before they are closed", Workers: true},
		{Name: UploadETags, Does: "keeps the ETags and parts of S3 uploads to native paths"},
		{Name: Truncations, Does: "orders O_TRUNC between mounts", Workers: true},
		{Name: Allocation, Does: "has fallocate, copy_file_range and O_TMPFILE in trees"},
		{Name: Savepoints, Does: "lets open files outlive their workers", Workers: true},
		{Name: Epochs, Does: "recognizes masters that start from an old image", Workers: true},
		{Name: Checksums, Does: "checks each record of the masters' state when it is read"},
		{Name: Leases, Does: "lets mounts open cached files without asking the leader"},
		{Name: Inline, Does: "commits small files together with their bytes", Workers: true},
		{Name: WAL, Does: "keeps the newest Raft entries in a write-ahead log"},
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
