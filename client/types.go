package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"millrace/block"
	"millrace/internal/errs"
)

// Entry is one file or directory of the namespace as a master described it.
// An Entry that was given out is not changed any more.
type Entry struct {
	Path  string    `json:"path"` // absolute and clean
	Dir   bool      `json:"dir"`
	Size  int64     `json:"size"`  // bytes; 0 for directories
	MTime time.Time `json:"mtime"` // zero if unknown
	// MountID is that of the under-store mount; 0 for a directory that is in none.
	MountID uint64 `json:"-"`
	// Writable says that the under-store can be written, that the caller may write here, and that
	// this is no snapshot.
	Writable bool `json:"-"`
	// ReadOnlyStore says of an entry with an Inode that its under-store is bound read-only, so nobody changes it.
	ReadOnlyStore bool `json:"-"`
	// Attr is nil unless the under-store is native, or a writable file system, or the attribute index of its
	// bucket has the name. StrictAttr says that a bucket refuses changes of mode, owner and times.
	Attr       *Attr `json:"-"`
	StrictAttr bool  `json:"-"`
	// WriteBack says that its under-store has write=back. Then it has an Inode while the cluster's
	// tree holds it.
	WriteBack bool `json:"-"`
	// Marker says that the entry stands for the object that marks this directory in S3, and has
	// its time; see ListOptions.Markers.
	Marker bool `json:"-"`

	// The rest is of files only.
	Tag       string        `json:"version,omitempty"`
	FileID    block.FileID  `json:"-"`
	BlockSize int64         `json:"block_size,omitempty"` // bytes
	Ticket    *block.Ticket `json:"-"`                    // nil unless it was asked for
	// Restricted says that modes may close the file to some users. One that they close to the caller
	// has no Ticket.
	Restricted bool `json:"-"`
	// Open says that a writer has it open in HDFS, and Size ends at its last complete block.
	Open bool `json:"-"`
	// Spread says that no replica is to be kept on the hosts that read it.
	Spread bool `json:"-"`
	// StorageClass is that of an object in S3, unless it is STANDARD.
	StorageClass string `json:"-"`
	// CachedBytes is how much of the file workers have; 0 unless asked for.
	CachedBytes int64 `json:"cached_bytes"`

	// ValidUntil is how long the answer may be used without asking again; the
	// zero time is an answer that must not be kept at all.
	ValidUntil time.Time `json:"-"`
	// CompleteUntil is how long the list that brought the entry may be believed to
	// lack no name. The zero time stands for ValidUntil. Of a file in the tree of write-back, it is how
	// long no change in the under-store is looked for.
	CompleteUntil time.Time `json:"-"`
	// Asked is when the question was sent: of two answers, the one that was asked
	// for later counts.
	Asked time.Time `json:"-"`
}

// IsLink reports whether the entry is a symbolic link. Dir and Size describe what it leads to.
func (e *Entry) IsLink() bool { return e.Attr != nil && e.Attr.Link != "" }

// CheckBytes returns ErrInvalid for an entry that has no bytes to read: a pipe, socket or device, or a
// symbolic link that the cluster does not follow.
func (e *Entry) CheckBytes() error {
	switch i := e.Inode(); {
	case e.IsLink() && !e.Attr.Followed:
		return errs.E(errs.Invalid, "open", e.Path, fmt.Errorf("it is a symbolic link to %q, which is missing, absolute, outside of its under-store or not trusted", e.Attr.Link)).
			WithHint("name the file that it leads to, or read it through a mount")
	case i != nil && !slices.Contains([]uint32{syscall.S_IFREG, syscall.S_IFDIR, syscall.S_IFLNK}, i.Type):
		return errs.E(errs.Invalid, "open", e.Path, errors.New("it is a pipe, socket or device")).WithHint("use it through a mount, or copy it with `millrace copy`")
	}
	return nil
}

// CheckComplete returns ErrBusy for a file of which a copy would lack what its writer has not committed yet: a
// Provisional one, or one that is open for writing in HDFS.
func (e *Entry) CheckComplete() error {
	if e.Open || e.Provisional() {
		return errs.E(errs.Busy, "copy", e.Path, errors.New("it is still being written")).WithHint("try again after its close")
	}
	return nil
}

// The values of Info.Type.
const (
	TypeFile = "file"
	TypeDir  = "dir"
)

// Info is an Entry as the command line prints it.
type Info struct {
	Path        string     `json:"path"`
	Type        string     `json:"type"` // TypeFile or TypeDir
	Size        int64      `json:"size"`
	MTime       *time.Time `json:"mtime"` // RFC 3339; nil if unknown
	CachedBytes int64      `json:"cached_bytes"`
}

// Info returns what is printed of the entry.
func (e *Entry) Info() Info {
	i := Info{Path: e.Path, Type: TypeFile, Size: e.Size, CachedBytes: e.CachedBytes}
	if e.Dir {
		i.Type = TypeDir
	}
	if !e.MTime.IsZero() {
		t := e.MTime.UTC()
		i.MTime = &t
	}
	return i
}

// FileInfo is a file as `stat` prints it.
type FileInfo struct {
	Info
	Version   string          `json:"version,omitempty"`
	FileID    string          `json:"file_id,omitempty"`
	BlockSize int64           `json:"block_size,omitempty"`
	Blocks    []BlockLocation `json:"blocks,omitzero"` // those that are cached somewhere
}

// FileInfo returns what `stat` prints of the entry and its blocks.
func (e *Entry) FileInfo(blocks []BlockLocation) FileInfo {
	i := FileInfo{Info: e.Info()}
	if !e.Dir {
		i.Version, i.FileID, i.BlockSize, i.Blocks = e.Tag, e.FileID.String(), e.BlockSize, blocks
	}
	return i
}

// StatOptions say what Stat brings beside the attributes.
type StatOptions struct {
	WithTicket bool
	WithCached bool
	// Fresh has the under-store asked, whatever the masters know.
	Fresh bool
	// ConfirmMissing has it asked if the masters know only that a listing lacked the name.
	ConfirmMissing bool
}

// ListOptions say what List yields.
type ListOptions struct {
	// Recursive yields every file below the path, and no directories, in byte
	// order of the path; else the children of the path are yielded, in an
	// order that is the same while nothing changes.
	Recursive   bool
	WithTickets bool
	WithCached  bool
	// Ordered yields the children in byte order of their paths, where a directory
	// counts as its path and a slash. Prefix, After and Limit imply it.
	Ordered bool
	// Prefix is how the names in the path begin that are wanted: only those are
	// yielded, and by a recursive list what is below them. It has no slash.
	Prefix string
	// After skips every path up to and including this one, in the order of the
	// list. Of the children of /d, "/d/sub/" skips the directory /d/sub, and
	// "/d/sub/x" does not, since something in there may come behind x. A recursive
	// list has no directories: "/d/sub/" skips what comes before the files in there.
	After string
	// Limit ends the list after so many entries, and the under-store is asked for
	// no more pages than that takes. 0: none. Where a list has as many, there may be
	// more: the next part begins After the last one, a directory's path with a slash.
	Limit int
	// Markers also yields the empty objects that mark directories in S3, in a list that is
	// recursive or in order: first that of the path, and in a recursive list those below it.
	Markers bool
	// Coherent holds the list back, for up to a second, until other mounts and gateways have
	// dropped the cached entries that it contradicts. This client's own are dropped anyway.
	Coherent bool
	// LeftOut is told of what the list cannot show, in the order of a recursive
	// list, which goes on. Without it a name that has no place in a tree of
	// files is left out silently, and the first failure ends the list. It is
	// called by whoever ranges over the list.
	LeftOut func(LeftOut)
	// Prefetch says that the caller only fills a cache, with up to so many children. Where that saves
	// requests to the under-store, the list may then lack names, and Entry.CompleteUntil is in the past.
	Prefetch int
}

// check refuses what no list at p can yield.
func (o *ListOptions) check(p string) error {
	switch {
	case strings.Contains(o.Prefix, "/"):
		return errs.E(errs.Invalid, "list", p, fmt.Errorf("the prefix %q has a slash: it is of names in the path", o.Prefix))
	case o.Limit < 0:
		return errs.E(errs.Invalid, "list", p, fmt.Errorf("the limit is %d", o.Limit))
	default:
		return nil
	}
}

// inPart reports whether masters are asked for a part of the list, or for its order.
func (o *ListOptions) inPart() bool {
	return o.Prefix != "" || o.Limit > 0 || !o.Recursive && (o.Ordered || o.After != "")
}

// LeftOut is a name that a list cannot show.
type LeftOut struct {
	// Path is in the namespace. It need not be clean: an object's key may be
	// "a//b".
	Path string
	// Err says why.
	Err error
	// Failed is false for a name that has no place in a tree of files, whoever
	// asks, such as that key or a device; true for a failure, such as a
	// directory that may not be read.
	Failed bool
}

// MarshalJSON writes path, failed and, as a text, reason.
func (o LeftOut) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Path   string `json:"path"`
		Failed bool   `json:"failed"`
		Reason string `json:"reason"`
	}{o.Path, o.Failed, o.Err.Error()})
}

// BlockLocation says where a block of a file is cached.
type BlockLocation struct {
	Index       uint32   `json:"index"` // of the block in the file, from 0
	CachedBytes int64    `json:"cached_bytes"`
	Workers     []string `json:"workers"` // that have some of it
}

// Usage sums what is at and below a path.
type Usage struct {
	Path        string `json:"path"`
	Files       int64  `json:"files"`
	Bytes       int64  `json:"bytes"`
	CachedBytes int64  `json:"cached_bytes"` // of the current versions, each byte once
	CopyBytes   int64  `json:"copy_bytes"`   // what further workers have of those
	// Partial says that a worker did not answer, so more may be cached.
	Partial bool `json:"partial,omitempty"`
	// Truncated says that the sums are those of the first UsageOptions.MaxFiles files.
	Truncated bool `json:"truncated,omitempty"`
	// What the sums lack, as far as UsageOptions.LeftOut asked: names that have
	// no place in a tree of files, and failures.
	LeftOut int64 `json:"left_out"`
	Failed  int64 `json:"failed"`
}

// UsageOptions say what UsageWith does beside summing.
type UsageOptions struct {
	// LeftOut is told of what the sums lack. It is called before UsageWith
	// returns, for the first thousand names or so; Usage counts all of them.
	// Without it the first failure is UsageWith's error.
	LeftOut func(LeftOut)
	// MaxFiles bounds the files that are listed; 0 is no bound.
	MaxFiles int64
}

// Freed sums what Free dropped from the workers' caches.
type Freed struct {
	Path  string `json:"path"`
	Files int64  `json:"files"`
	Bytes int64  `json:"bytes"`
}

// UFSMount binds a path of the namespace to an under-store.
type UFSMount struct {
	ID        uint64            `json:"id"`
	Path      string            `json:"path"`
	URI       string            `json:"uri"`
	Options   map[string]string `json:"options"` // names secrets, never holds them
	BlockSize int64             `json:"block_size"`
	Freshness string            `json:"freshness"` // "ttl", "never", "always"
	TTLMillis int64             `json:"ttl_ms"`
	// WriteBack says that changes may be pending: it has write=back, or had it until lately.
	WriteBack bool `json:"write_back,omitempty"`
	// Warnings are what AddUFS or SetUFS found when they tried write=through, such as a
	// server that ignores conditions.
	Warnings []string `json:"warnings,omitempty"`
}

// Job states as the command line prints them.
const (
	JobPlanning  = "planning"
	JobRunning   = "running"
	JobSucceeded = "succeeded"
	JobFailed    = "failed"
	JobCanceled  = "canceled"
)

// Status is the state of the cluster.
type Status struct {
	ClusterID string         `json:"cluster_id"`
	Leader    string         `json:"leader"`  // a master's ID; empty when there is none
	Serving   bool           `json:"serving"` // the cluster serves reads
	Masters   []MasterStatus `json:"masters"`
	Workers   []WorkerStatus `json:"workers"`
	UFS       []UFSMount     `json:"ufs"`
	Counters  Counters       `json:"counters"`
	// Builds are the versions that members run, that of most of them first.
	Builds []BuildCount `json:"builds"`
	// Features name what the masters' state may hold that some release cannot read.
	Features []UsedFeature `json:"features"`
	// LeftOut is what lists of under-stores left out lately, as far as the
	// master that answered made them: the leader makes most.
	LeftOut []MountLeftOut `json:"left_out"`
	// UFSTroubles says which under-stores do not serve which master or worker, as
	// far as these asked them something lately.
	UFSTroubles []UFSTrouble `json:"ufs_troubles"`
	// Gateways are those that were heard of in the last 30 s.
	Gateways []GatewayStatus `json:"gateways"`
	// Rules say what stays in the cache, in byte order of their paths.
	Rules []Rule `json:"rules,omitempty"`
	// Security is empty where that is off for all members.
	Security []MemberSecurity `json:"security,omitempty"`
	// Native is nil without a native or write-back under-store, without a leader, and until a new
	// leader has counted the copies.
	Native *NativeStatus `json:"native,omitempty"`
	// OldImage says how the leader knows that the masters have started from an old image of their
	// directories. They serve nothing meanwhile. It is empty if all is well.
	OldImage string `json:"old_image,omitempty"`
	// DamagedMasters says, by ID, what is wrong with the masters that are being rebuilt from the others.
	DamagedMasters map[string]string `json:"damaged_masters,omitempty"`
	// MasterDisks says, by ID, which masters have a disk that hangs, fails or is nearly full.
	MasterDisks map[string]string `json:"master_disks,omitempty"`
	// WorkerCounters has each worker's part of Counters, by its ID. It is nil if an older
	// master answered.
	WorkerCounters map[string]Counters `json:"-"`
}

// GatewayStatus is where programs of a host read that know nothing of Millrace.
type GatewayStatus struct {
	Host    string `json:"host"`
	S3      string `json:"s3"`      // HOST:PORT, mostly on loopback; empty: it does not speak S3
	Socket  string `json:"socket"`  // path of the local socket
	Version string `json:"version"` // of its program
	// WebHDFS is like S3.
	WebHDFS string `json:"webhdfs,omitempty"`
	// Advertised is where other hosts reach WebHDFS, if they do. It is only for Config.Gateway.
	Advertised string `json:"-"`
}

// UFSTrouble says that an under-store does not serve a master or a worker.
type UFSTrouble struct {
	Path   string    `json:"path"`   // where the under-store is bound
	Role   string    `json:"role"`   // "master" or "worker"
	Member string    `json:"member"` // its ID
	Error  string    `json:"error"`
	Since  time.Time `json:"since"`
}

// BuildCount says how many members run one version.
type BuildCount struct {
	Version string `json:"version"` // empty: they do not say
	Masters int64  `json:"masters"`
	Workers int64  `json:"workers"`
	Clients int64  `json:"clients"` // mounts and SDK processes of the last 30 s
}

// UsedFeature is something that all members must know from its first use on.
type UsedFeature struct {
	Name    string `json:"name"`
	Does    string `json:"does"`    // to follow "which"
	Version string `json:"version"` // of the master that used it first
}

// MountLeftOut is what lists of one under-store mount left out lately.
type MountLeftOut struct {
	Path  string    `json:"path"`  // of the mount
	Names []LeftOut `json:"names"` // the latest first
	More  bool      `json:"more"`  // there were others
}

// MasterStatus is one master of a Status.
type MasterStatus struct {
	ID      string `json:"id"`
	Address string `json:"address"` // gRPC
	State   string `json:"state"`   // "leader", "follower", "candidate"
	Version string `json:"version"` // empty: unknown
	// HTTPAddress is where it serves metrics.
	HTTPAddress string `json:"http_address,omitempty"`
}

// WorkerStatus is one worker of a Status.
type WorkerStatus struct {
	ID          string       `json:"id"`
	Address     string       `json:"address"`      // gRPC
	DataAddress string       `json:"data_address"` // of the data plane
	HTTPAddress string       `json:"http_address"` // of its metrics and health checks
	State       string       `json:"state"`        // "live", "suspect", "lost", "draining"
	Tiers       []TierStatus `json:"tiers"`
	Version     string       `json:"version"` // empty: unknown
	// OpenFiles counts those that are being written through it. TakesWrites is false once it knows of its drain.
	// Both are as of its last heartbeat.
	OpenFiles   int64 `json:"open_files"`
	TakesWrites bool  `json:"takes_writes"`
	// Duplicate is the address of a second process that runs with this ID, and is refused.
	Duplicate string `json:"duplicate,omitempty"`
	// Durable is nil where Status.Native is, and for a worker that has just joined.
	Durable *DurableStatus `json:"durable,omitempty"`
}

// TierStatus is one cache directory of a worker.
type TierStatus struct {
	Medium        string `json:"medium"` // "memory", "ssd" or "hdd"
	Dir           string `json:"dir"`
	CapacityBytes int64  `json:"capacity_bytes"`
	UsedBytes     int64  `json:"used_bytes"`
	HeldBytes     int64  `json:"held_bytes"` // of files that have left the cache, but may still be open
	State         string `json:"state"`      // "ok", "failed" or "closed"
	// PinnedBytes count of PinLimitBytes, which is what pin_share allows.
	PinnedBytes   int64 `json:"pinned_bytes,omitempty"`
	PinLimitBytes int64 `json:"pin_limit_bytes,omitempty"`
}

// Counters are sums over the cluster's processes since each started.
type Counters struct {
	BytesServed      int64            `json:"bytes_served"`   // by workers to readers
	UFSBytesRead     int64            `json:"ufs_bytes_read"` // of objects, fetched from under-stores
	UFSListBytes     int64            `json:"ufs_list_bytes"` // of their listings
	UFSRequests      map[string]int64 `json:"ufs_requests"`   // by operation
	PageHits         int64            `json:"page_hits"`      // pages that were served from the cache
	PageMisses       int64            `json:"page_misses"`    // pages that had to be fetched
	ChecksumErrors   int64            `json:"checksum_errors"`
	EvictedBytes     int64            `json:"evicted_bytes"`
	OpensPassthrough int64            `json:"opens_passthrough"`        // opens whose reads the kernel serves from the cached file
	OpensCopy        int64            `json:"opens_copy"`               // opens whose reads go through the mount
	RecoveryFiles    int64            `json:"recovery_files,omitempty"` // that the workers keep now; see Client.RecoveryFiles
	// UFSBytesForReads is the part of UFSBytesRead that was fetched for readers, read-ahead
	// included, and not for load jobs.
	UFSBytesForReads int64 `json:"ufs_bytes_for_reads"`
	// PassthroughBytes sums the lengths of the files that were opened by passthrough. They
	// are not in BytesServed.
	PassthroughBytes int64 `json:"passthrough_bytes"`
	// BytesWritten came from writers and copy jobs. Commits are the closes and fsyncs that stored a file, and
	// CommitErrors the writes, closes and fsyncs that failed.
	BytesWritten int64 `json:"bytes_written"`
	Commits      int64 `json:"commits"`
	CommitErrors int64 `json:"commit_errors"`
}
