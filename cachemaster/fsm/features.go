package fsm

import (
	"errors"
	"fmt"
	"slices"

	"millrace/internal/errs"
)

// A feature names something that the state or the log may hold, and that some release cannot read. The
// state records the features that are in use, so that such a release refuses it. A leader commits those
// that are missing before it serves (UseFeatures). Entries before that are applied by the rules that
// held when they were written, so every master arrives at the same state, whichever build has applied them.

// The formats of the file.
const (
	formatFirst    = 1 // no feature is in use
	formatFeatures = 2 // those in meta.Features are
)

// The features on which something depends. A name is stored, and never changes.
const (
	featureLoadOptions = "load-options"
	featureWriteBack   = "write-back"
	featureChecksums   = "checksums"
	featureWAL         = "raft-wal"
)

type feature struct{ name, does string }

// features returns those of this build, the oldest first.
func features() []feature {
	return []feature{
		{"ufs-set", "changes the options of a bound under-store"},
		{"ufs-rebind", "gives an under-store that is bound again the cache that it had"},
		{"ufs-session-token", "has temporary keys of S3 in environment variables"},
		{featureLoadOptions, "has load jobs with lists, patterns, limits and schedules"},
		{"notices", "keeps a log of changes in the under-stores"},
		{"ufs-sync-interval", "lists an under-store again at intervals"},
		{"rules", "says by path what stays in the cache"},
		{"access", "keeps grants and tokens"},
		{"generations", "keeps masters that were restored or recovered apart from the old ones"},
		{"writes", "writes to under-stores"},
		{"ufs-object-options", "sets encryption, storage class, ACL and tags on objects"},
		{"directory-times", "keeps the modification times of directories in object stores"},
		{"job-owners", "records who submitted a load job or a schedule"},
		{"ufs-read-ahead", "turns read-ahead off for an under-store"},
		{"native", "keeps files in the cluster itself"},
		{"locks", "keeps file locks across hosts"},
		{featureWriteBack, "uploads files after their close has returned"},
		{"snapshots", "keeps snapshots and clones"},
		{"copy-jobs", "copies trees between under-stores"},
		{"erasure", "keeps cold native files erasure-coded"},
		{"write-back-rounds", "uploads in rounds, and keeps links and modes in buckets"},
		{"ufs-index", "turns the attribute index of a bucket on or off"},
		{"copy-options", "has copies with --max-delete, --backup-dir or --ignore-etags"},
		{"job-accounts", "applies file modes to the copies and snapshots of local users"},
		{"link-origins", "authorizes symbolic links of unknown origin by their targets"},
		{"acls", "keeps POSIX ACLs on native and write-back paths"},
		{"provisional-files", "shows new WebHDFS files before they are closed"},
		{"upload-etags", "keeps the ETags and parts of S3 uploads to native paths"},
		{"pending-truncations", "orders O_TRUNC between mounts"},
		{"allocation", "has fallocate, copy_file_range and O_TMPFILE in trees"},
		{"savepoints", "lets open files outlive their workers"},
		{"epochs", "recognizes masters that start from an old image"},
		{featureChecksums, "checks each record of the masters' state when it is read"},
		{"directory-leases", "lets mounts open cached files without asking the leader"},
		{"inline-bytes", "commits small files together with their bytes"},
		{featureWAL, "keeps the newest Raft entries in a write-ahead log"},
		{"attribute-log", "keeps modes, owners and times in write-through buckets"},
		{"growing-copies", "raises the number of replicas when hosts join"},
		{"hosts", "keeps joined hosts, join tokens, the deny list and secrets"},
	}
}

// UsedFeature is the record of a feature. Earlier releases also have it as a command.
type UsedFeature struct {
	Name string `json:"name"`
	// Version is that of the leader which has recorded it.
	Version string `json:"version,omitempty"`
	// Workers is stored by earlier releases, and has no meaning any more.
	Workers bool `json:"workers,omitempty"`
}

// Does says what the feature does, to follow "which"; "" if this build lacks it.
func (f UsedFeature) Does() string {
	for _, known := range features() {
		if known.name == f.Name {
			return known.does
		}
	}
	return ""
}

// UseFeatures records several at once.
type UseFeatures struct {
	Features []UsedFeature `json:"features"`
}

// MissingFeatures returns the command that records the features of this build which the state lacks; nil if it
// has all. version is the program's.
func (s *State) MissingFeatures(version string) *UseFeatures {
	var missing []UsedFeature
	for _, f := range features() {
		if !s.uses(f.name) {
			missing = append(missing, UsedFeature{Name: f.name, Version: version})
		}
	}
	if missing == nil {
		return nil
	}
	return &UseFeatures{Features: missing}
}

// WantsWAL reports whether Raft's log is to have a write-ahead log: trees gain from it, and releases that
// would ignore it refuse the state.
func (s *State) WantsWAL() bool {
	return s.uses(featureWAL) && slices.ContainsFunc(s.Mounts, func(m Mount) bool { return m.Tree() != nil })
}

func (s *State) uses(name string) bool {
	return slices.ContainsFunc(s.Features, func(f UsedFeature) bool { return f.Name == name })
}

func useFeature(s *State, _ writer, _ uint64, c *UsedFeature) Result {
	if !s.uses(c.Name) {
		s.Features = append(slices.Clip(s.Features), *c)
	}
	return Result{}
}

func useFeatures(s *State, w writer, index uint64, c *UseFeatures) Result {
	for _, f := range c.Features {
		useFeature(s, w, index, &f)
	}
	return Result{}
}

// format returns the version number to write into the state file.
func (s *State) format() int {
	if len(s.Features) > 0 {
		return formatFeatures
	}
	return formatFirst
}

// readable returns nil if this build understands the file that has m.
func (m *meta) readable() error {
	if m.Format != formatFirst && m.Format != formatFeatures {
		return errs.E(errs.Invalid, "", "", fmt.Errorf("it has format %d, this release reads formats %d and %d", m.Format, formatFirst, formatFeatures)).
			WithHint("use the release that wrote it, or another data directory")
	}
	return knownFeatures(m.Features...)
}

// knownFeatures returns nil if this build has them all.
func knownFeatures(all ...UsedFeature) (err error) {
	for _, f := range all {
		if f.Does() != "" {
			continue
		}
		by := ""
		if f.Version != "" {
			by = ", as version " + f.Version + " does"
		}
		err = errors.Join(err, errs.Errorf(errs.Invalid, "the cluster has used the feature %s, which this release lacks", f.Name).
			WithHint("use a release that has it"+by))
	}
	return err
}
