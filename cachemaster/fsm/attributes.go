package fsm

import (
	"encoding/binary"
	"encoding/json"
	"slices"

	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/records"
)

// tableAttributes has the lines of attribute indexes that their buckets may lack: a mount's ID and a log index,
// both big-endian -> a JSON array of lines.
const tableAttributes = "attribute_log"

// LogAttributes sets Mount.Indexed, and changes what is logged for the mount's attribute index.
type LogAttributes struct {
	Mount uint64          `json:"mount"`
	Lines json.RawMessage `json:"lines,omitempty"` // are added
	// SavedUpTo drops the lines that were added up to this log index.
	SavedUpTo uint64 `json:"saved_up_to,omitempty"`
}

// LoggedAttributes returns what is logged by the IDs of the mounts, the oldest first.
func (s *Store) LoggedAttributes() (map[uint64][]json.RawMessage, error) {
	all := make(map[uint64][]json.RawMessage)
	return all, s.view(func(tx *bbolt.Tx) error {
		log := records.Open(tx, tableAttributes)
		for key, lines := range log.Scan(nil) {
			mount := binary.BigEndian.Uint64(key)
			all[mount] = append(all[mount], slices.Clone(lines))
		}
		return log.Err()
	})
}

// attributeTable is in the file alone.
type attributeTable struct{}

func (attributeTable) changes(c *Command) []change { return on(c.LogAttributes, logAttributes) }

func (attributeTable) load(*bbolt.Tx, *State) error { return nil }

func logAttributes(s *State, w writer, index uint64, c *LogAttributes) Result {
	if i := slices.IndexFunc(s.Mounts, func(m Mount) bool { return m.ID == c.Mount && !m.Indexed }); i >= 0 {
		s.Mounts[i].Indexed = true
		s.MountsVersion++
		w.put(tableMounts, string(s.Mounts[i].Path), s.Mounts[i])
	}
	mount := binary.BigEndian.AppendUint64(nil, c.Mount)
	w.update(func(tx *bbolt.Tx) error {
		return records.Change(tx, tableAttributes, func(log *records.Table) {
			var saved [][]byte
			for key := range log.Scan(mount) {
				if binary.BigEndian.Uint64(key[len(mount):]) > c.SavedUpTo {
					break
				}
				saved = append(saved, slices.Clone(key))
			}
			for _, key := range saved {
				log.Delete(key)
			}
			if len(c.Lines) > 0 {
				log.Put(binary.BigEndian.AppendUint64(mount, index), c.Lines)
			}
		})
	})
	return Result{}
}
