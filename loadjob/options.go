package loadjob

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"millrace/internal/errs"
	"millrace/internal/glob"
	"millrace/internal/size"
)

// The bounds of Options.
const (
	maxFilters     = 100
	maxConcurrency = 1024
	minBandwidth   = 64 * size.KiB // a page takes four seconds
)

// Options say which of the files at its paths a job loads, and how. The zero value
// of each field asks for nothing special.
type Options struct {
	// A file is loaded if it matches one of Include, if there are any, and none of
	// Exclude; see glob.Match.
	Include, Exclude []string
	MinSize, MaxSize int64 // bytes, both included
	// NewerThan and OlderThan bound the age of a file at the start of the job.
	NewerThan, OlderThan time.Duration

	MetadataOnly bool   // files are listed, and no byte is fetched
	Replicas     int    // how many workers are to have each byte
	Medium       string // where they are to have it
	Verify       bool   // what is cached is compared with the under-store
	Fill         bool   // what does not fit is no failure

	Bandwidth   int64 // bytes per second that all workers together fetch
	Concurrency int   // items that are under way on all workers together
}

// Validate refuses options that contradict each other or are out of bounds.
func (o *Options) Validate() error {
	var found []error
	refuse := func(wrong bool, format string, a ...any) {
		if wrong {
			found = append(found, fmt.Errorf(format, a...))
		}
	}
	patterns := slices.Concat(o.Include, o.Exclude)
	for _, p := range patterns[:min(len(patterns), maxFilters)] {
		found = append(found, glob.Check(p))
	}
	refuse(len(patterns) > maxFilters, "%d patterns to include and exclude, at most %d are allowed", len(patterns), maxFilters)
	refuse(min(o.MinSize, o.MaxSize, int64(o.NewerThan), int64(o.OlderThan), int64(o.Replicas)) < 0, "a size, an age or the number of replicas is negative")
	refuse(o.MaxSize > 0 && o.MinSize > o.MaxSize, "no file has at least %v and at most %v", size.Bytes(o.MinSize), size.Bytes(o.MaxSize))
	refuse(o.NewerThan > 0 && o.OlderThan >= o.NewerThan, "no file is newer than %v and older than %v", size.Duration(o.NewerThan), size.Duration(o.OlderThan))
	refuse(!slices.Contains([]string{"", "memory", "ssd", "hdd"}, o.Medium), "medium %q: want memory, ssd or hdd", o.Medium)
	refuse(o.MetadataOnly && (o.Replicas > 1 || o.Medium != "" || o.Verify || o.Fill), "a load of metadata only has no bytes to replicate, place, verify or fill the cache with")
	refuse(o.Bandwidth != 0 && o.Bandwidth < int64(minBandwidth), "a bandwidth of %d bytes per second: want at least %v, or 0 for no limit", o.Bandwidth, minBandwidth)
	refuse(o.Concurrency < 0 || o.Concurrency > maxConcurrency, "a concurrency of %d: want 1 to %d, or 0 for no limit", o.Concurrency, maxConcurrency)
	if err := errors.Join(found...); err != nil {
		return errs.E(errs.Invalid, "", "", err)
	}
	return nil
}

// Takes reports whether an entry passes the filters of a job that started at a time.
// What may be a directory passes unless it is excluded.
func (o *Options) Takes(e *FileEntry, started time.Time) bool {
	switch {
	case e.Ticket == nil:
		return !matchesAny(o.Exclude, e.Path)
	case !o.TakesName(e.Path), e.Ticket.Length < o.MinSize, o.MaxSize > 0 && e.Ticket.Length > o.MaxSize:
		return false
	}
	age := started.Sub(e.Modified)
	return (o.NewerThan == 0 || age < o.NewerThan) && (o.OlderThan == 0 || age > o.OlderThan)
}

// TakesName reports whether a path passes Include and Exclude.
func (o *Options) TakesName(p string) bool {
	return !matchesAny(o.Exclude, p) && (len(o.Include) == 0 || matchesAny(o.Include, p))
}

func matchesAny(patterns []string, p string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return glob.Match(pattern, p) })
}
