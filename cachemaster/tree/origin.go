package tree

import "millrace/api"

// Origin returns the object of another under-store that a file of a snapshot or clone is read from;
// nil if there is none.
func (t *Tx) Origin(n Inode) *api.StoredObject { return t.contentOf(n).GetOrigin() }

// HasOrigins reports whether any file has an Origin.
func (t *Tx) HasOrigins() bool { return len(t.rests(key(origins), 1)) > 0 }
