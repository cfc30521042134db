package cacheworker

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/report"
	"millrace/internal/bounds"
	"millrace/internal/size"
)

// maxFailureDomain bounds the name of one, in bytes.
const maxFailureDomain = 256

// Config is what an operator may set of a worker, beside its addresses,
// directories and masters.
type Config struct {
	// Heartbeat is how often the worker reports to each master. Masters
	// suspect a worker after 3 s of silence.
	Heartbeat size.Duration `toml:"heartbeat"`
	// MasterTimeout is how long a call to a master may take.
	MasterTimeout size.Duration `toml:"master_timeout"`
	// ReportInterval is how long the worker gathers changes of cached blocks
	// before it reports them.
	ReportInterval size.Duration `toml:"report_interval"`
	// ReportQueue is how many changed blocks may wait to be reported to a
	// master, at about 64 bytes each. If there are more, the worker reports
	// all blocks anew.
	ReportQueue int `toml:"report_queue"`
	// ReadaheadMax is how far the worker may fetch ahead of a sequential reader,
	// and never more than 1/8 of the smallest cache directory. Beyond 16 MiB it
	// goes only as far as is measured to help. 0 switches it off.
	ReadaheadMax size.Bytes `toml:"readahead_max"`
	// FetchSize is the most that one request to an under-store asks for. A
	// longer read becomes several requests at a time.
	FetchSize size.Bytes `toml:"fetch_size"`
	// FetchConcurrency is how many requests to one under-store may be under
	// way. Read-ahead and loads use only as many as are measured to help.
	FetchConcurrency int `toml:"fetch_concurrency"`
	// MaxInflightBytes is how many bytes may be asked for and not yet
	// received, over all under-stores. One under-store may have 3/4 of them,
	// and less while others are busy, but can always send one request.
	MaxInflightBytes size.Bytes `toml:"max_inflight_bytes"`
	// LoadConcurrency is how many items of one under-store load tasks may work
	// on at a time; beyond 16, only as many as are measured to help. All
	// under-stores together have at most twice as many.
	LoadConcurrency int `toml:"load_concurrency"`
	// PeerTimeout is how long another worker may take to answer a request for
	// what it has cached. A master may take a quarter of that to say which
	// worker to ask. Then the under-store is asked.
	PeerTimeout size.Duration `toml:"peer_timeout"`
	// KeepUnbound is how long the cache of an under-store stays after that was
	// unbound, in case it is bound again. It is evicted before everything
	// else. 0 drops it at once.
	KeepUnbound size.Duration `toml:"keep_unbound"`
	// HotFiles is how much of the worker's memory holds files of up to 16 KiB
	// that other hosts read often, beside the cache directories: to send them from
	// there takes less processor time. 0 switches it off.
	HotFiles size.Bytes `toml:"hot_files"`
	// DrainTimeout is how long requests under way may continue after the worker
	// was told to stop.
	DrainTimeout size.Duration `toml:"drain_timeout"`
	// CongestionControl is TCP's congestion control on the data plane: a name
	// that the kernel knows, "host" for the host's default, or "auto". That is
	// the host's default as well, but cubic in place of bbr, which sends by
	// timers: that costs a worker half as much CPU again and gains nothing
	// within a cluster.
	CongestionControl string `toml:"congestion_control"`
	// DescriptorUIDs are the numeric IDs of users whose programs on this host
	// may read cached files directly, beside root and the worker's own user.
	// All others read through the worker. A descriptor cannot be taken back,
	// so name only users who may read everything that the cluster holds.
	DescriptorUIDs []int `toml:"descriptor_uids"`
	// DraftsDir is where files lie while they are written; each worker needs its
	// own. Empty is the folder drafts in the largest SSD cache directory, else
	// in the largest HDD one, else in the data directory.
	DraftsDir string `toml:"drafts_dir"`
	// DraftsCapacity is how much may be written and not yet closed or synced,
	// over all files. 0 is a tenth of that cache directory's capacity, or
	// elsewhere of the disk's free space.
	DraftsCapacity size.Bytes `toml:"drafts_capacity"`
	// DurableDir is where the bytes of native files lie, in a folder that is named
	// after the worker. It is no cache: what is deleted there is lost. Empty is the
	// folder segments in the data directory.
	DurableDir string `toml:"durable_dir"`
	// ExtraDurableDirs are further such directories, one on each of the host's other
	// disks. If a disk fails, the worker continues with the others.
	ExtraDurableDirs []string `toml:"extra_durable_dirs"`
	// FailureDomain names what this worker may be lost together with, such as a
	// rack. The copies of a native file go to different ones. Empty is its host.
	FailureDomain string `toml:"failure_domain"`
	// UploadStall is how long an upload may make no progress before the close
	// or fsync that waits for it fails.
	UploadStall size.Duration `toml:"upload_stall"`
}

// DefaultConfig returns limits that let a worker fill 100 Gbit/s: that takes 240 requests of
// 4 MiB to S3 at 30 ms and 85 MB/s each. Requests of 4 MiB cost the CPU of a GET half as often
// as 2 MiB.
func DefaultConfig() Config {
	return Config{
		Heartbeat:         size.Duration(time.Second),
		MasterTimeout:     size.Duration(5 * time.Second),
		ReportInterval:    size.Duration(100 * time.Millisecond),
		ReportQueue:       100_000,
		ReadaheadMax:      2 * size.GiB,
		FetchSize:         4 * size.MiB,
		FetchConcurrency:  512,
		MaxInflightBytes:  2 * size.GiB,
		LoadConcurrency:   256,
		PeerTimeout:       size.Duration(time.Second),
		KeepUnbound:       size.Duration(time.Hour),
		HotFiles:          64 * size.MiB,
		DrainTimeout:      size.Duration(5 * time.Second),
		CongestionControl: "auto",
		DescriptorUIDs:    []int{},
		ExtraDurableDirs:  []string{},
		UploadStall:       size.Duration(time.Minute),
	}
}

// Validate reports every field that is out of range.
func (c Config) Validate() error {
	const page = size.Bytes(block.PageSize)
	return errors.Join(
		bounds.Between("heartbeat", c.Heartbeat, size.Duration(10*time.Millisecond), size.Duration(time.Minute)),
		bounds.Between("master_timeout", c.MasterTimeout, size.Duration(10*time.Millisecond), size.Duration(10*time.Minute)),
		bounds.Between("report_interval", c.ReportInterval, size.Duration(time.Millisecond), size.Duration(time.Minute)),
		bounds.Between("report_queue", c.ReportQueue, report.BatchSize, 10_000_000),
		bounds.Between("readahead_max", c.ReadaheadMax, 0, 64*size.GiB),
		bounds.Between("fetch_size", c.FetchSize, page, size.GiB),
		bounds.Between("fetch_concurrency", c.FetchConcurrency, 1, 10_000),
		bounds.Between("max_inflight_bytes", c.MaxInflightBytes, c.FetchSize, 1024*size.GiB),
		bounds.Between("load_concurrency", c.LoadConcurrency, 1, 10_000),
		bounds.Between("peer_timeout", c.PeerTimeout, size.Duration(10*time.Millisecond), size.Duration(10*time.Minute)),
		bounds.Between("keep_unbound", c.KeepUnbound, 0, size.Duration(30*24*time.Hour)),
		bounds.Between("hot_files", c.HotFiles, 0, 1024*size.GiB),
		bounds.Between("drain_timeout", c.DrainTimeout, 0, size.Duration(time.Hour)),
		bounds.Between("drafts_capacity", c.DraftsCapacity, 0, 1024*1024*size.GiB),
		bounds.Between("upload_stall", c.UploadStall, size.Duration(time.Second), size.Duration(time.Hour)),
		blockio.ValidCongestionControl(c.CongestionControl),
		c.validateUIDs(),
		c.validateDurableDirs(),
		bounds.Between("the length of failure_domain", len(c.FailureDomain), 0, maxFailureDomain),
	)
}

func (c Config) validateDurableDirs() error {
	seen := []string{filepath.Clean(c.DurableDir)}
	for _, dir := range c.ExtraDurableDirs {
		if dir == "" || slices.Contains(seen, filepath.Clean(dir)) {
			return fmt.Errorf("extra_durable_dirs: %q is empty, or is named twice with durable_dir", dir)
		}
		seen = append(seen, filepath.Clean(dir))
	}
	return nil
}

func (c Config) validateUIDs() error {
	for _, uid := range c.DescriptorUIDs {
		if uid < 0 || uid > math.MaxUint32 {
			return fmt.Errorf("descriptor_uids: %d is no user ID", uid)
		}
	}
	return nil
}
