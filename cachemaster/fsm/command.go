package fsm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"millrace/internal/errs"
)

// CommandVersion is the version of the envelope that this release writes.
const CommandVersion = 1

// MaxCommandSize bounds an encoded command, in bytes.
const MaxCommandSize = 4 << 20

// maxKeyLength bounds an idempotency key, in bytes.
const maxKeyLength = 128

// Command is one entry of the replicated log. Exactly one of the pointers is
// set. Everything that differs from machine to machine or from moment to
// moment, such as times and random IDs, was drawn by the leader that proposed
// it.
type Command struct {
	Version int `json:"v"`
	// Key makes a repeated command harmless: the answer to the first one that
	// succeeded is the answer to all. Empty: none.
	Key string `json:"key,omitempty"`

	Bootstrap      *Bootstrap      `json:"bootstrap,omitempty"`
	RegisterMaster *Master         `json:"register_master,omitempty"`
	RemoveMaster   *RemoveMaster   `json:"remove_master,omitempty"`
	AddUFS         *AddUFS         `json:"add_ufs,omitempty"`
	RemoveUFS      *RemoveUFS      `json:"remove_ufs,omitempty"`
	RegisterWorker *RegisterWorker `json:"register_worker,omitempty"`
	DrainWorker    *DrainWorker    `json:"drain_worker,omitempty"`
	ForgetWorker   *ForgetWorker   `json:"forget_worker,omitempty"`
	SubmitJob      *SubmitJob      `json:"submit_job,omitempty"`
	ProgressJob    *ProgressJob    `json:"progress_job,omitempty"`

	UseFeature  *UsedFeature `json:"use_feature,omitempty"` // in the logs of earlier releases
	UseFeatures *UseFeatures `json:"use_features,omitempty"`

	SetUFS     *SetUFS     `json:"set_ufs,omitempty"`
	PostNotice *PostNotice `json:"post_notice,omitempty"`
	ChangeRule *ChangeRule `json:"change_rule,omitempty"`

	SetJob         *SetJob         `json:"set_job,omitempty"`
	MarkSchedule   *MarkSchedule   `json:"mark_schedule,omitempty"`
	RunSchedule    *RunSchedule    `json:"run_schedule,omitempty"`
	RemoveSchedule *RemoveSchedule `json:"remove_schedule,omitempty"`

	SetGrant    *SetGrant    `json:"set_grant,omitempty"`
	CreateToken *Token       `json:"create_token,omitempty"`
	RevokeToken *RevokeToken `json:"revoke_token,omitempty"`

	JoinHost   *JoinHost   `json:"join_host,omitempty"`
	RemoveHost *RemoveHost `json:"remove_host,omitempty"`
	PutSecret  *Secret     `json:"put_secret,omitempty"`

	SetDirTimes *SetDirTimes `json:"set_dir_times,omitempty"`
	BeginEpoch  *BeginEpoch  `json:"begin_epoch,omitempty"`

	LogAttributes *LogAttributes `json:"log_attributes,omitempty"`
}

// Bootstrap gives the cluster its ID. Only the first one counts.
type Bootstrap struct {
	ClusterID string `json:"cluster_id"`
}

// RemoveMaster forgets a master that was taken out of the group.
type RemoveMaster struct {
	ID string `json:"id"`
}

// AddUFS binds an under-store to a path.
type AddUFS struct {
	Path      Path              `json:"path"`
	URI       string            `json:"uri"`
	Options   map[string]string `json:"options,omitempty"`
	BlockSize int64             `json:"block_size"`
	Freshness Freshness         `json:"freshness"`
	TTLMillis int64             `json:"ttl_ms"`
	// ID is that of an earlier mount of the same under-store, whose cached pages the
	// new one is to have; 0 for a new ID.
	ID uint64 `json:"id,omitempty"`
	// Native makes an empty tree for it.
	Native *Native `json:"native,omitempty"`
	// These are as in Mount.
	Indexed    bool `json:"indexed,omitempty"`
	CopiesGrow bool `json:"copies_grow,omitempty"`
	// Back makes a tree for write=back.
	Back *Native `json:"back,omitempty"`
}

// RemoveUFS unbinds the under-store at a path.
type RemoveUFS struct {
	Path Path `json:"path"`
}

// SetUFS gives the under-store mount at a path other options.
type SetUFS struct {
	Path Path `json:"path"`
	// Was is Mount.Changed of the mount that the new options were made from: one
	// that was changed since, or bound anew, is left as it is.
	Was       uint64            `json:"was"`
	Options   map[string]string `json:"options,omitempty"` // all of them
	Freshness Freshness         `json:"freshness"`
	TTLMillis int64             `json:"ttl_ms"`
	// Back is set with write=back, and makes a tree if the mount has none.
	Back *Native `json:"back,omitempty"`
	// Uncover removes the tree of a mount without write=back, if it is empty.
	Uncover bool `json:"uncover,omitempty"`
	// Indexed sets that of the mount.
	Indexed bool `json:"indexed,omitempty"`
	// CopiesGrow replaces that of the mount.
	CopiesGrow bool `json:"copies_grow,omitempty"`
}

// RegisterWorker enters a worker in the registry, or updates it.
type RegisterWorker struct {
	Worker Worker `json:"worker"`
	// WholeFileLimit overrides the limit that follows from the workers'
	// directories, in bytes; 0 does not.
	WholeFileLimit int64 `json:"whole_file_limit,omitempty"`
}

// DrainWorker makes a worker own no blocks any more, or, with Draining false,
// its share again.
type DrainWorker struct {
	ID             string `json:"id"`
	Draining       bool   `json:"draining"`
	WholeFileLimit int64  `json:"whole_file_limit,omitempty"` // as in RegisterWorker
}

// ForgetWorker takes a worker off the registry.
type ForgetWorker struct {
	ID             string `json:"id"`
	WholeFileLimit int64  `json:"whole_file_limit,omitempty"` // as in RegisterWorker
}

// Encode returns the log entry of c. It sets the version, and fails for a
// command that no machine would accept.
func (c Command) Encode() ([]byte, error) {
	c.Version = CommandVersion
	if err := c.validate(); err != nil {
		return nil, err
	}
	b, err := json.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode command: %w", err)
	}
	if len(b) > MaxCommandSize {
		return nil, errs.E(errs.Invalid, "encode command", "", fmt.Errorf("%d bytes, at most %d are allowed", len(b), MaxCommandSize))
	}
	return b, nil
}

// DecodeCommand reads what Encode wrote. An unknown version, an unknown field
// or a command that is not there is an error: an older release must not apply
// half of what a newer one meant.
func DecodeCommand(b []byte) (Command, error) {
	if len(b) > MaxCommandSize {
		return Command{}, fmt.Errorf("decode command: %d bytes are too many", len(b))
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	var c Command
	if err := d.Decode(&c); err != nil {
		return Command{}, fmt.Errorf("decode command: %w", err)
	}
	if d.More() {
		return Command{}, errors.New("decode command: bytes behind it")
	}
	if c.Version != CommandVersion {
		return Command{}, fmt.Errorf("decode command: version %d is unknown", c.Version)
	}
	return c, c.validate()
}

func (c Command) validate() error {
	if n := len(c.changes()); n != 1 {
		return errs.E(errs.Internal, "check command", "", fmt.Errorf("%d commands in one envelope", n))
	}
	if len(c.Key) > maxKeyLength {
		return errs.E(errs.Invalid, "check command", "", fmt.Errorf("idempotency key of %d bytes, at most %d are allowed", len(c.Key), maxKeyLength))
	}
	if c.UseFeature != nil {
		return knownFeatures(*c.UseFeature)
	}
	if c.UseFeatures != nil {
		return knownFeatures(c.UseFeatures.Features...)
	}
	return nil
}

// scopeAddUFS begins the scopes of AddUFS.
const scopeAddUFS = "add_ufs/"

// scope returns the idempotency key with the kind of the command before it,
// so that one key used for two things is two keys.
func (c Command) scope() string {
	switch {
	case c.AddUFS != nil:
		return scopeAddUFS + c.Key
	case c.RemoveUFS != nil:
		return "remove_ufs/" + c.Key
	case c.SetUFS != nil:
		return "set_ufs/" + c.Key
	case c.SubmitJob != nil:
		return "submit_job/" + c.Key
	case c.SetGrant != nil, c.CreateToken != nil, c.RevokeToken != nil:
		return "access/" + c.Key
	default:
		return "other/" + c.Key
	}
}
