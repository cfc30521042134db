package consensus

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"millrace/cachemaster/internal/damage"
	"millrace/internal/errs"
)

// originFile holds the Origin in the data directory.
const originFile = "founding.json"

// Origin records how the data directory came to belong to its group.
type Origin struct {
	// Disk is a random mark of this disk, drawn when it was empty.
	Disk string `json:"disk"`
	// Disks are the marks of the other disks that the group was bootstrapped with, by node ID.
	// Nil: this node has not seen all of them.
	Disks map[string]string `json:"disks,omitempty"`
	// Generation tells a group from those that replaced it by ForceNewCluster: 0 at first,
	// then the time of the replacement in microseconds. Only a clock also tells apart two
	// restores of one backup. Old nodes must never reach the new log: two of three that
	// return could elect a leader and overwrite it.
	Generation uint64 `json:"generation,omitempty"`
	// ReplacedBy is the address of a master of a later generation that this one has met.
	ReplacedBy string `json:"replaced_by,omitempty"`
	// Unfinished is the command, restore or recover, that has begun to change the directory.
	Unfinished string `json:"unfinished,omitempty"`
}

// markDisk draws a disk's mark, if it has none. It comes before everything
// else: the mark that others were told must be the one that is kept.
func markDisk(dir string) error {
	_, err := ReadOrigin(dir)
	if errors.Is(err, os.ErrNotExist) {
		err = Origin{Disk: rand.Text()}.Write(dir)
	}
	return err
}

// ReadOrigin returns what the data directory keeps.
func ReadOrigin(dir string) (Origin, error) {
	path := filepath.Join(dir, originFile)
	b, err := os.ReadFile(path)
	if err != nil {
		return Origin{}, errs.Wrap(err, "read", path)
	}
	if err := damage.CheckJSON(path, b); err != nil {
		return Origin{}, err
	}
	var f Origin
	if err := json.Unmarshal(b, &f); err != nil {
		return Origin{}, errs.E(errs.Corrupt, "read", path, err)
	}
	return f, nil
}

// Write stores the record durably in a data directory.
func (o Origin) Write(dir string) error {
	b, err := json.Marshal(o)
	if err != nil {
		return errs.Wrap(err, "encode the group's origin in", dir)
	}
	return errs.Wrap(damage.WriteJSON(filepath.Join(dir, originFile), b), "write the group's origin in", dir)
}

// Generation returns Origin.Generation, once JoinGeneration was called.
func (n *Node) Generation() uint64 { return n.conns.generation.Load() }

// JoinGeneration sets the generation that the node connects to. Only a node without a log
// may be given another one than its Origin has.
func (n *Node) JoinGeneration(generation uint64) error {
	f, err := ReadOrigin(n.deps.Dir)
	if err == nil && f.Generation != generation {
		f.Generation = generation
		err = f.Write(n.deps.Dir)
	}
	if err == nil {
		n.conns.generation.Store(generation)
	}
	return err
}

// Usable says why no master may run on a directory; nil if one may.
func (o Origin) Usable(dir string) error {
	switch {
	case o.Unfinished != "":
		return errs.E(errs.Invalid, "use data directory", dir, fmt.Errorf("`millrace masters %s` was interrupted", o.Unfinished)).
			WithHint("run it again")
	case o.ReplacedBy != "":
		return errs.E(errs.Invalid, "use data directory", dir, fmt.Errorf("its group was replaced: the master at %s is of one that was restored or recovered since", o.ReplacedBy)).
			WithHint("start this master with an empty directory, and run `millrace masters add`")
	}
	return nil
}
