package client

import (
	"context"

	"millrace/internal/attr"
	"millrace/internal/errs"
)

type (
	// Attr is the mode and owner of a file, and the target of a symbolic link.
	Attr = attr.Attr
	// AttrChange says which attributes are to be set.
	AttrChange = attr.Change
)

// RemoveOptions say what Remove may remove.
type RemoveOptions struct {
	// Dir wants an empty directory. Without it a directory is ErrIsDir.
	Dir bool
	// IfVersion is the Entry.Tag that the file must have: else ErrStale.
	IfVersion string
	// Prune lets the directories above go with their last file, as they do in S3.
	Prune bool
}

// RenameOptions say what Rename may do.
type RenameOptions struct {
	// NoReplace wants the new name to be free: else ErrExists.
	NoReplace bool
	// IfVersion is the Entry.Tag that the file must have under its old name: else ErrStale.
	IfVersion string
}

// MkdirOptions say how a directory is made.
type MkdirOptions struct {
	// Parents makes the directories above too, and takes one that exists for success.
	Parents bool
	Attr    AttrChange
}

// Remove removes a file or an empty directory from the under-store.
func (c *Client) Remove(ctx context.Context, path string, o RemoveOptions) error {
	return errs.Unsupported
}

// Rename gives a file or directory another name, and returns its entry there, with a
// ticket. Between under-stores, and for a directory of S3, it is ErrCrossStore.
func (c *Client) Rename(ctx context.Context, from, to string, o RenameOptions) (*Entry, error) {
	return nil, errs.Unsupported
}

// Mkdir makes a directory.
func (c *Client) Mkdir(ctx context.Context, path string, o MkdirOptions) (*Entry, error) {
	return nil, errs.Unsupported
}

// SetAttr changes attributes, and returns the entry with a ticket: the version may be
// another one then. If ifVersion is not empty, the file must have it: else ErrStale.
func (c *Client) SetAttr(ctx context.Context, path, ifVersion string, change AttrChange) (*Entry, error) {
	return nil, errs.Unsupported
}

// Xattrs returns the extended attributes that the under-store keeps.
func (c *Client) Xattrs(ctx context.Context, path string) (map[string][]byte, error) {
	return nil, errs.Unsupported
}

// Symlink makes a symbolic link at path.
func (c *Client) Symlink(ctx context.Context, path, target string, a AttrChange) (*Entry, error) {
	return nil, errs.Unsupported
}

// openWrite has the leader judge whether a file may be written at path, and returns the
// one that is there, with its ticket; nil if there is none. With fresh the under-store is
// asked. A holder that is not empty wants the name to be free and reserves it for a
// minute, or renews that; a commit at the path ends the reservation.
func (c *Client) openWrite(ctx context.Context, path, holder string, fresh bool) (*Entry, error) {
	return nil, errs.Unsupported
}

// unreserve gives up a reservation.
func (c *Client) unreserve(ctx context.Context, path, holder string) error { return errs.Unsupported }

// changed has this client believe nothing that it was told about path until now.
func (c *Client) changed(path string) { c.notices.record.Add([]string{path}, nil) }
