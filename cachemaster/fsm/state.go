package fsm

import (
	"cmp"
	"maps"
	"slices"

	"millrace/block"
)

// Freshness says how long under-store metadata may be used.
type Freshness string

// The freshnesses of an under-store mount.
const (
	FreshTTL    Freshness = "ttl"    // for a time; then it is asked again
	FreshNever  Freshness = "never"  // data does not change, or changes are told
	FreshAlways Freshness = "always" // every use asks
)

// Mount binds a path of the namespace to an under-store.
type Mount struct {
	ID        uint64            `json:"id"` // of one under-store for ever: see AddUFS.ID
	Path      Path              `json:"path"`
	URI       string            `json:"uri"`
	Options   map[string]string `json:"options,omitempty"`
	BlockSize int64             `json:"block_size"`
	Freshness Freshness         `json:"freshness"`
	TTLMillis int64             `json:"ttl_ms"`
	// Changed is the log index of the mount's last change: what was learned
	// of the under-store before it does not hold.
	Changed uint64 `json:"changed"`
	// Native is nil unless the cluster itself keeps the files.
	Native *Native `json:"native,omitempty"`
	// Back is nil unless a tree lies over the under-store: from when it gets write=back until it has
	// lost that, and the tree is empty.
	Back *Native `json:"back,omitempty"`
	// Indexed says that an attribute index was found in its bucket, or that the cluster has begun one under write-through.
	Indexed bool `json:"indexed,omitempty"`
	// CopiesGrow says that nobody has set its option copies, which the leader raises when hosts join.
	CopiesGrow bool `json:"copies_grow,omitempty"`
}

// Tree returns Native or Back; nil if the mount has no tree.
func (m *Mount) Tree() *Native { return cmp.Or(m.Native, m.Back) }

// Addresses say where a worker is reached.
type Addresses struct {
	GRPC       string `json:"grpc"`
	Data       string `json:"data"`
	HTTP       string `json:"http,omitempty"`
	UnixSocket string `json:"unix_socket,omitempty"`
	BootID     string `json:"boot_id,omitempty"`
}

// Worker is a registered worker.
type Worker struct {
	ID            string    `json:"id"`
	Addresses     Addresses `json:"addresses"`
	CapacityBytes int64     `json:"capacity_bytes"`
	// SmallestDirBytes is the capacity of its smallest cache directory.
	SmallestDirBytes int64 `json:"smallest_dir_bytes"`
	// Draining says that it owns no blocks: it is to leave.
	Draining bool `json:"draining,omitempty"`
	// Host is the name of the joined host that runs it; empty if it was set up by hand.
	Host string `json:"host,omitempty"`
}

// Master is a master of the group that has been heard of.
type Master struct {
	ID   string `json:"id"`
	GRPC string `json:"grpc"`
	HTTP string `json:"http,omitempty"`
}

// State is one version of everything that is replicated. It is immutable.
type State struct {
	Index     uint64 `json:"index"`      // of the last log entry applied
	Term      uint64 `json:"term"`       // of that entry
	ClusterID string `json:"cluster_id"` // empty before the cluster was bootstrapped

	MountsVersion uint64  `json:"mounts_version"` // grows with each change of Mounts; 0 is no table
	Mounts        []Mount `json:"mounts"`         // in byte order of the path
	LastMountID   uint64  `json:"last_mount_id"`

	Workers        map[string]Worker `json:"workers"`
	PlacementEpoch uint64            `json:"placement_epoch"`  // grows when the owners of blocks may change
	WholeFileLimit int64             `json:"whole_file_limit"` // bytes

	Masters map[string]Master `json:"masters"`
	Jobs    map[string]Job    `json:"jobs"`
	// JobsIndex is the log index of the last change of a job or a schedule.
	JobsIndex uint64 `json:"jobs_index"`

	// A change replaces the slices and maps of these, which states share.
	Notices   Notices             `json:"notices,omitzero"`
	Rules     Rules               `json:"rules,omitzero"`
	Schedules map[string]Schedule `json:"schedules,omitempty"`
	Access    Access              `json:"access,omitzero"`
	Hosts     Hosts               `json:"hosts,omitzero"`
	History   History             `json:"history,omitzero"`

	// Features are in use, the oldest record first.
	Features []UsedFeature `json:"features,omitempty"`

	// TimedStores has the floor slots of the under-stores that have times of directories.
	// It is derived from the file, and never changed in place.
	TimedStores map[uint64]bool `json:"-"`
}

// clone returns a copy whose tables may be changed.
func (s *State) clone() *State {
	c := *s
	c.Mounts = slices.Clone(s.Mounts)
	c.Workers = maps.Clone(s.Workers)
	c.Masters = maps.Clone(s.Masters)
	c.Jobs = maps.Clone(s.Jobs)
	return &c
}

func emptyState() *State {
	return &State{Workers: map[string]Worker{}, Masters: map[string]Master{}, Jobs: map[string]Job{}}
}

// MasterAddresses returns the gRPC addresses of the masters, sorted.
func (s *State) MasterAddresses() (all []string) {
	for _, m := range s.Masters {
		all = append(all, m.GRPC)
	}
	slices.Sort(all)
	return all
}

// MountByID returns the mount with that ID.
func (s *State) MountByID(id uint64) (Mount, bool) {
	i := slices.IndexFunc(s.Mounts, func(m Mount) bool { return m.ID == id })
	if i < 0 {
		return Mount{}, false
	}
	return s.Mounts[i], true
}

// mountIndex returns where the mount at path is, or belongs.
func (s *State) mountIndex(path Path) (int, bool) {
	return slices.BinarySearchFunc(s.Mounts, path, func(m Mount, p Path) int { return cmp.Compare(m.Path, p) })
}

// Placement returns the workers that own blocks, in the order of their IDs.
func (s *State) Placement() block.Placement {
	p := block.Placement{Epoch: s.PlacementEpoch, WholeFileLimit: s.WholeFileLimit}
	for _, id := range slices.Sorted(maps.Keys(s.Workers)) {
		if s.Workers[id].Draining {
			continue
		}
		p.Workers = append(p.Workers, block.PlacedWorker{
			ID: block.WorkerID(id), Weight: uint64(max(s.Workers[id].CapacityBytes, 0)),
		})
	}
	return p
}
