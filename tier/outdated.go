package tier

import (
	"iter"

	"millrace/block"
)

// maxVersions bounds the versions that are named of one file.
const maxVersions = 1000

// Versions are the cached versions of a file that are not marked as outdated. There may
// be none.
type Versions struct {
	Path string
	IDs  []block.FileID
}

func (p *part) isOutdated() bool { return p.state.Load()&unitOutdated != 0 }

// IsOutdated reports whether a version is cached and marked so.
func (s *Store) IsOutdated(id block.FileID) (outdated bool) {
	s.withIndexed(id, func(p *part) { outdated = p.isOutdated() })
	return outdated
}

// VersionsOf returns those of the file at exactly this place; false if nothing of it is
// cached. Replicas are left out.
func (s *Store) VersionsOf(at Place) (Versions, bool) {
	for v := range versionsIn(s.paths.at(at)) {
		return v, true
	}
	return Versions{}, false
}

// Newest returns the version of the file at a place that was cached last; the zero value if there is none.
func (s *Store) Newest(at Place) (f File) {
	for p := range s.paths.at(at) {
		f = p.asFile()
	}
	return f
}

// VersionsBelow yields those of the files at and below a place whose paths come after
// the given one, in order. Replicas are left out.
func (s *Store) VersionsBelow(at Place, after string) iter.Seq[Versions] {
	return versionsIn(s.paths.within(at, &part{mountID: at.MountID, text: max(at.Path, after+"\x00")}))
}

// versionsIn groups parts, which come in order of their paths.
func versionsIn(parts iter.Seq[*part]) iter.Seq[Versions] {
	return func(yield func(Versions) bool) {
		var v *Versions
		for p := range parts {
			if p.isReplica() {
				continue
			}
			if v == nil || v.Path != p.path() {
				if v != nil && !yield(*v) {
					return
				}
				v = &Versions{Path: p.path()}
			}
			if !p.isOutdated() && len(v.IDs) < maxVersions {
				v.IDs = append(v.IDs, p.id)
			}
		}
		if v != nil {
			yield(*v)
		}
	}
}

// MarkOutdated marks a version whose file was removed or replaced: it loses its pin and its
// quota, and is evicted first. It stays readable until then. The mark is not saved on the disk.
func (s *Store) MarkOutdated(id block.FileID) {
	s.withIndexed(id, func(p *part) {
		s.repin(p, nil)
		s.accountAll(p, -1)
		if p.state.Or(unitOutdated|unitSuperseded)&unitSuperseded == 0 {
			s.dirOf(p).superseded.add(p)
		}
	})
}

// MarkCurrent undoes MarkOutdated, as when a file is written again with the same bytes.
// It also restores a version that was taken for the older one because it was cached first.
func (s *Store) MarkCurrent(id block.FileID) {
	s.withIndexed(id, func(p *part) {
		if p.state.Load()&(unitOutdated|unitSuperseded) != 0 {
			s.repin(p, nil)
			s.accountAll(p, -1)
			p.state.And(^(unitOutdated | unitSuperseded)) // which takes it off the list
			s.enroll(p)
		}
	})
}

// withIndexed calls f with the lock of a version's part, if that is in the path index.
func (s *Store) withIndexed(id block.FileID, f func(*part)) {
	for p := s.lookup(id); p != nil; p = s.movedTo(p) {
		p.mu.Lock()
		found := p.has(partIndexed) && !p.has(partDead)
		if found {
			f(p)
		}
		p.mu.Unlock()
		if found {
			return
		}
	}
}
