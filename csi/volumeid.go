package csi

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"path"
	"strings"

	"millrace/client"
	"millrace/internal/errs"
)

// The ID of a dynamic volume is one of these prefixes, the path of its storage class, a
// slash and its name. A static volume may have any other ID.
//
// Where that would exceed maxID, the path is hashed name by name. DeleteVolume gets nothing
// but the ID, and finds the directory by listing from the root.
const (
	ownPrefix    = "own:"    // the volume is a directory of that name
	hashedPrefix = "hashed:" // the same, with the hashes in place of the path
	sharedPrefix = "shared:" // the volume is the path of the class itself

	maxID    = 128 // bytes, by the CSI specification
	hashSize = 4   // characters for each name of a path
)

func hashOf(name string) string {
	sum := sha256.Sum256([]byte(name))
	return base64.RawURLEncoding.EncodeToString(sum[:])[:hashSize]
}

// ownID returns the ID of the volume that is the directory dir.
func ownID(dir string) (string, error) {
	if id := ownPrefix + dir; len(id) <= maxID {
		return id, nil
	}
	var hashes strings.Builder
	for name := range strings.SplitSeq(path.Dir(dir)[1:], "/") {
		hashes.WriteString(hashOf(name))
	}
	id := hashedPrefix + hashes.String() + "/" + path.Base(dir)
	if len(id) > maxID {
		return "", failf(errs.Invalid, "%q is too deep for a volume ID of %d bytes: give the storage class a path with fewer directories", path.Dir(dir), maxID)
	}
	return id, nil
}

// ownDirectory undoes ownID. It returns "" for other IDs, and for a hashed one whose volume is gone.
func ownDirectory(ctx context.Context, c *client.Client, id string) (string, error) {
	if dir, ok := strings.CutPrefix(id, ownPrefix); ok && path.IsAbs(dir) && path.Clean(dir) == dir && dir != "/" {
		return dir, nil
	}
	rest, ok := strings.CutPrefix(id, hashedPrefix)
	hashes, name, _ := strings.Cut(rest, "/")
	if !ok || name == "" || name == "." || name == ".." || strings.Contains(name, "/") {
		return "", nil
	}
	return findHashed(ctx, c, "/", hashes, name)
}

// findHashed follows hashes from parent to the volume of that name. Names with the same hash
// are all tried, and the volume's record decides.
func findHashed(ctx context.Context, c *client.Client, parent, hashes, name string) (string, error) {
	if hashes == "" {
		dir := path.Join(parent, name)
		if _, err := c.Stat(ctx, recordOf(dir), client.StatOptions{}); err != nil {
			return "", unlessGone(err)
		}
		return dir, nil
	}
	for e, err := range c.List(ctx, parent, client.ListOptions{}) {
		if err != nil {
			return "", unlessGone(err)
		}
		if rest, ok := strings.CutPrefix(hashes, hashOf(path.Base(e.Path))); ok && e.Dir {
			if dir, err := findHashed(ctx, c, e.Path, rest, name); dir != "" || err != nil {
				return dir, err
			}
		}
	}
	return "", nil
}

// sharedID returns the ID of the shared volume that would be the directory dir. Nothing is
// deleted by it, so it can do without the path.
func sharedID(dir string) string {
	if id := sharedPrefix + dir; len(id) <= maxID {
		return id
	}
	return sharedPrefix + directoryName(dir)
}

// sharedDirectory returns the path of a shared volume, if its ID has it.
func sharedDirectory(id string) string {
	if dir, ok := strings.CutPrefix(id, sharedPrefix); ok && path.IsAbs(dir) {
		return path.Dir(dir)
	}
	return ""
}
