package wire

import (
	"millrace/api"
	"millrace/internal/filelock"
)

// FromRange converts a locked range; nil stays nil.
func FromRange(r *filelock.Range) *api.LockRange {
	if r == nil {
		return nil
	}
	return &api.LockRange{Start: r.Start, End: r.End, Exclusive: r.Exclusive}
}

// ToRange is the reverse of FromRange.
func ToRange(m *api.LockRange) *filelock.Range {
	if m == nil {
		return nil
	}
	return &filelock.Range{Start: m.GetStart(), End: m.GetEnd(), Exclusive: m.GetExclusive()}
}

// FromRanges converts what a holder has locked.
func FromRanges(s filelock.Set) []*api.LockRange {
	all := make([]*api.LockRange, len(s))
	for i := range s {
		all[i] = FromRange(&s[i])
	}
	return all
}

// ToRanges is the reverse of FromRanges. The result may not be valid.
func ToRanges(all []*api.LockRange) filelock.Set {
	s := make(filelock.Set, len(all))
	for i, m := range all {
		s[i] = *ToRange(m)
	}
	return s
}
