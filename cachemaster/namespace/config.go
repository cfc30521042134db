package namespace

import (
	"errors"
	"fmt"
	"time"

	"millrace/internal/bounds"
	"millrace/internal/errs"
	"millrace/internal/size"
)

// Config is the part of the [master] section that is about names.
type Config struct {
	// FreshnessTTL is how long names and attributes are used before the
	// under-store is asked again, for under-stores that are bound without a
	// ttl.
	FreshnessTTL size.Duration `toml:"freshness_ttl"`
	// NeverTTL is how long clients use names and attributes of under-stores
	// with freshness "never" before they ask a master again.
	NeverTTL size.Duration `toml:"never_ttl"`
	// MissingTTL is how long the answer that nothing is at a path is used at
	// most, whatever the freshness. Files are added even to data that never
	// changes: with freshness "never", a directory's listing is used for as long.
	MissingTTL size.Duration `toml:"missing_ttl"`
	// TicketTTL is how long a ticket is valid.
	TicketTTL size.Duration `toml:"ticket_ttl"`
	// MetadataCacheBytes is the most memory for what the master knows of
	// names.
	MetadataCacheBytes size.Bytes `toml:"metadata_cache_bytes"`
	// SyncMemoryBytes is the most memory for what the last syncs found, with which
	// the next ones compare: 32 bytes and the path for each file. A larger tree is
	// synced all the same, but the sync cannot tell all that differs.
	SyncMemoryBytes size.Bytes `toml:"sync_memory_bytes"`
	// MaxListingEntries is the length up to which a directory's listing is
	// kept in the metadata cache. A longer one is read from the under-store
	// each time.
	MaxListingEntries int `toml:"max_listing_entries"`
	// ListAheadLooks is how many single files of a directory are looked up
	// before the whole directory is listed for those to come. One such request
	// answers for up to a thousand files. 0: never.
	ListAheadLooks int `toml:"list_ahead_looks"`
	// ListAheadEntries is how many entries such a listing has at most: by
	// default those of four requests. A longer directory in S3 is listed in ranges
	// of a thousand names, as far as it is used.
	ListAheadEntries int `toml:"list_ahead_entries"`
	// RefreshListsPerHour bounds the requests within an hour by which the leader lists
	// directories that are in use again before their ttl ends, so that no reader waits
	// for that: one request for up to a thousand names. A directory is in use for three
	// ttls after somebody asked about it; a ttl below 1s is left to end. Beyond the
	// bound, readers wait for their listings. 0: never; else at least 10.
	RefreshListsPerHour int `toml:"refresh_lists_per_hour"`
	// UFSTimeout is how long one lookup of a file in an under-store may take.
	UFSTimeout size.Duration `toml:"ufs_timeout"`
}

// minRefreshLists is the least bound of RefreshListsPerHour that lets a request through
// at any time.
const minRefreshLists = 10

// DefaultConfig returns the defaults.
func DefaultConfig() Config {
	return Config{
		FreshnessTTL:        size.Duration(time.Minute),
		NeverTTL:            size.Duration(time.Hour),
		MissingTTL:          size.Duration(time.Minute),
		TicketTTL:           size.Duration(time.Hour),
		MetadataCacheBytes:  256 * size.MiB,
		SyncMemoryBytes:     128 * size.MiB,
		MaxListingEntries:   100_000,
		ListAheadLooks:      2, // a LIST costs the owner of a bucket twelve times as much as a HEAD
		ListAheadEntries:    4000,
		RefreshListsPerHour: 10_000,
		UFSTimeout:          size.Duration(30 * time.Second),
	}
}

// Validate reports every value that is out of its range.
func (c Config) Validate() error {
	const ms = size.Duration(time.Millisecond)
	found := []error{
		bounds.AtLeast("freshness_ttl", c.FreshnessTTL, ms),
		bounds.AtLeast("never_ttl", c.NeverTTL, ms),
		bounds.AtLeast("missing_ttl", c.MissingTTL, ms),
		bounds.AtLeast("ticket_ttl", c.TicketTTL, ms),
		bounds.AtLeast("ufs_timeout", c.UFSTimeout, ms),
		bounds.AtLeast("metadata_cache_bytes", c.MetadataCacheBytes, 1),
		bounds.AtLeast("sync_memory_bytes", c.SyncMemoryBytes, 1),
		bounds.AtLeast("max_listing_entries", c.MaxListingEntries, 1),
		bounds.AtLeast("list_ahead_entries", c.ListAheadEntries, 1),
		bounds.AtLeast("list_ahead_looks", c.ListAheadLooks, 0),
	}
	if c.RefreshListsPerHour != 0 && c.RefreshListsPerHour < minRefreshLists {
		found = append(found, errs.E(errs.Invalid, "", "refresh_lists_per_hour", fmt.Errorf("%d: want 0, or %d or more", c.RefreshListsPerHour, minRefreshLists)))
	}
	return errors.Join(found...)
}
