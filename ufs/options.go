package ufs

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"millrace/internal/errs"
	"millrace/internal/ufskind"
)

// The option keys that every kind of under-store mount has. All but the limits
// say how Millrace caches, not how the under-store is reached, so that stores
// ignore them. The limits are those of Limits, which stores obey by package
// ufslimit.
const (
	OptionFreshness    = "freshness"
	OptionTTL          = "ttl"
	OptionSyncInterval = "sync_interval"
	OptionPlacement    = "placement"
	OptionBlockSize    = "block_size"
	OptionVerify       = "verify"
	OptionReadAhead    = "read_ahead"
	OptionMaxBandwidth = "max_bandwidth" // bytes of files per second
	OptionMaxRequests  = "max_requests"  // requests per second
)

// The values of OptionVerify. By default a worker verifies the checksum of cached data once
// after each start. With VerifyAlways it does so at every read, and gives readers no
// descriptors of its files.
const (
	VerifyOnce   = "once"
	VerifyAlways = "always"
)

// The values of OptionReadAhead. With ReadAheadOff, workers fetch only the pages that readers
// ask for, and masters do not list ahead of tree walks.
const (
	ReadAheadOn  = "on"
	ReadAheadOff = "off"
)

// The values of OptionPlacement. By default a worker keeps replicas of the files that programs
// on its host read again, or that several hosts read at once. With PlacementSpread a file is cached on its owner only.
const (
	PlacementLocal  = "local"
	PlacementSpread = "spread"
)

// GenericOptions returns the keys that every kind of under-store mount has.
func GenericOptions() []string {
	return ufskind.Keys(append(ufskind.GenericOptions(), ufskind.WriteBackOptions()...))
}

// CheckOptions returns errs.Invalid for the first key, in byte order, that is neither generic
// nor in known, and for invalid limits.
func CheckOptions(cfg Config, known ...string) error {
	for _, key := range slices.Sorted(maps.Keys(cfg.Options)) {
		if slices.Contains(known, key) || slices.Contains(GenericOptions(), key) {
			continue
		}
		all := slices.Sorted(slices.Values(append(GenericOptions(), known...)))
		return errs.E(errs.Invalid, "open under-store", cfg.URI,
			fmt.Errorf("option %q is unknown, known are %s", key, strings.Join(all, ", ")))
	}
	_, err := ParseLimits(cfg.Options)
	return errs.Wrap(err, "open under-store", cfg.URI)
}
