package ufs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/internal/ufskind"
)

// The URI of every native under-store, and its key in a Registry. The cluster itself keeps the
// files of one: their names on the masters, and their bytes on the workers.
const (
	NativeURI    = ufskind.NativeURI
	NativeScheme = "native"
)

// The options that only a native under-store has.
const (
	OptionCopies      = "copies"
	OptionEncodeAfter = "encode_after"
	OptionQuotaBytes  = "quota_bytes"
	OptionQuotaInodes = "quota_inodes"
)

// MaxCopies bounds OptionCopies.
const MaxCopies = 3

// ParseCopies returns how many copies a native under-store keeps of each byte.
func ParseCopies(options map[string]string) (int, error) {
	text, ok := options[OptionCopies]
	if !ok {
		return 1, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > MaxCopies {
		return 1, fmt.Errorf("option %s=%s: want 1, 2 or 3", OptionCopies, text)
	}
	return n, nil
}

// Quorum returns how many of so many copies must be synced before a write is confirmed.
func Quorum(copies int) int { return copies/2 + 1 }

// ParseEncodeAfter returns for how long a segment must be unchanged to be erasure-coded; 0 for never.
func ParseEncodeAfter(options map[string]string) (time.Duration, error) {
	text, ok := options[OptionEncodeAfter]
	if !ok {
		return 7 * 24 * time.Hour, nil
	} else if text == "never" {
		return 0, nil
	}
	d, err := size.ParseDuration(text)
	if err != nil || d.Std() < time.Second {
		return 0, fmt.Errorf("option %s=%s: want a time of at least 1s, such as 168h, or never", OptionEncodeAfter, text)
	}
	return d.Std(), nil
}

// Quota bounds what a native under-store holds. 0 is no bound.
type Quota struct{ Bytes, Inodes int64 }

// ParseQuota reads the options of a native under-store.
func ParseQuota(options map[string]string) (q Quota, _ error) {
	if text, ok := options[OptionQuotaBytes]; ok {
		n, err := size.ParseBytes(text)
		if q.Bytes = int64(n); err != nil || n <= 0 {
			return q, fmt.Errorf("option %s=%s: want a size such as 500GiB", OptionQuotaBytes, text)
		}
	}
	if text, ok := options[OptionQuotaInodes]; ok {
		n, err := strconv.ParseInt(text, 10, 64)
		if q.Inodes = n; err != nil || n <= 0 {
			return q, fmt.Errorf("option %s=%s: want a number of files and directories", OptionQuotaInodes, text)
		}
	}
	return q, nil
}

// NativeOptions returns the options of a native under-store with their default: it is writable.
func NativeOptions(given map[string]string) map[string]string {
	all := map[string]string{OptionWrite: WriteThrough}
	maps.Copy(all, given)
	return all
}

// OpenNative checks a native under-store, and opens it as it is before it is bound: empty.
// Once it is bound, masters and workers have stores of their own for it.
func OpenNative(_ context.Context, cfg Config) (Store, error) {
	known := append(ufskind.Keys(ufskind.Native().Options()), OptionBlockSize, OptionPlacement, OptionReadAhead, OptionVerify, OptionWrite)
	slices.Sort(known)
	_, badQuota := ParseQuota(cfg.Options)
	_, err := ParseCopies(cfg.Options)
	_, badAge := ParseEncodeAfter(cfg.Options)
	err = errors.Join(badQuota, badAge, err)
	for _, key := range slices.Sorted(maps.Keys(cfg.Options)) {
		if !slices.Contains(known, key) {
			err = fmt.Errorf("option %q does not apply to it, known are %s", key, strings.Join(known, ", "))
		}
	}
	if cfg.URI != NativeURI {
		err = errors.New(`nothing follows "native:"`)
	}
	if err != nil {
		return nil, errs.E(errs.Invalid, "open under-store", cfg.URI, err)
	}
	return unbound{}, nil
}

// unbound is a native under-store that has no tree yet.
type unbound struct{}

func (unbound) Stat(_ context.Context, path string) (Info, error) {
	if path != "" {
		return Info{}, errs.NotFound
	}
	return Info{Type: Dir}, nil
}

func (unbound) List(context.Context, string, ListOptions) iter.Seq2[Info, error] {
	return func(func(Info, error) bool) {}
}

func (unbound) Read(context.Context, Object, block.Extent) (io.ReadCloser, error) {
	return nil, errs.NotFound
}

func (unbound) Close() error { return nil }
