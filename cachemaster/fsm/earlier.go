package fsm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"go.etcd.io/bbolt"
)

// Earlier returns the IDs that an under-store had when it was bound with blocks of that size,
// the last one first, without those that are bound now. It searches the answers that are
// remembered for idempotency keys, so an ID is forgotten after maxKeys further commands.
func (s *Store) Earlier(uri string, blockSize int64) ([]uint64, error) {
	var ids []uint64
	prefix, st := []byte(scopeAddUFS), s.State()
	s.mu.RLock()
	defer s.mu.RUnlock()
	err := s.db.View(func(tx *bbolt.Tx) error {
		c := tx.Bucket([]byte(tableKeys)).Cursor()
		for k, b := c.Seek(prefix); bytes.HasPrefix(k, prefix); k, b = c.Next() {
			var r keyRecord
			if err := json.Unmarshal(b, &r); err != nil {
				return fmt.Errorf("idempotency key %q: %w", k, err)
			}
			m := r.Result.Mount
			if m == nil || m.URI != uri || m.BlockSize != blockSize || slices.Contains(ids, m.ID) {
				continue
			}
			if _, bound := st.MountByID(m.ID); !bound {
				ids = append(ids, m.ID)
			}
		}
		return nil
	})
	slices.Sort(ids)
	slices.Reverse(ids)
	return ids, err
}
