package tier

import (
	"millrace/block"
	"millrace/internal/objmeta"
	"millrace/tier/internal/index"
)

// Metadata returns what SetMetadata has kept with a file; it is empty if there is nothing.
func (s *Store) Metadata(id block.FileID) objmeta.Metadata {
	p := s.lookup(id)
	if p == nil {
		return ""
	}
	return p.heldMetadata()
}

func (p *part) heldMetadata() objmeta.Metadata {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.metadata
}

// SetMetadata keeps the metadata of an object for as long as any page of it is cached, also
// across restarts. It reports false if there is no such page, or the index takes no record.
func (s *Store) SetMetadata(id block.FileID, m objmeta.Metadata) bool {
	p := s.lookup(id)
	if p == nil || len(m) > objmeta.MaxSize {
		return false
	}
	p.mu.Lock()
	d := s.dirOf(p)
	p.mu.Unlock()
	if d == nil {
		return false
	}
	d.gate.RLock()
	defer d.gate.RUnlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.closed.Load() || d.failure() != nil || p.has(partDead) || !p.has(partLogged) {
		return false
	}
	if p.metadata != m {
		frame := appendMetadata(nil, p, m)
		if d.index.Append(frame) != nil { // the next fill meets it too, and reports it
			return false
		}
		d.unsynced.Add(int64(len(frame)))
		p.metadata = m
	}
	return true
}

func appendMetadata(b []byte, p *part, m objmeta.Metadata) []byte {
	return index.AppendFrame(b, &index.Record{Type: index.TypeMetadata, Serial: p.serial, Metadata: []byte(m)})
}
