package fsm

import (
	"slices"

	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/records"
)

// Earlier returns the IDs that an under-store had when it was bound with blocks of that size,
// the last one first, without those that are bound now. It searches the answers that are
// remembered for idempotency keys, so an ID is forgotten after maxKeys further commands.
func (s *Store) Earlier(uri string, blockSize int64) ([]uint64, error) {
	var ids []uint64
	prefix, st := []byte(scopeAddUFS), s.State()
	err := s.view(func(tx *bbolt.Tx) error {
		keys := records.Open(tx, tableKeys)
		for _, b := range keys.Scan(prefix) {
			r, err := decode[keyRecord](tx, tableKeys, b)
			if err != nil {
				return err
			}
			m := r.Result.Mount
			if m == nil || m.URI != uri || m.BlockSize != blockSize || slices.Contains(ids, m.ID) {
				continue
			}
			if _, bound := st.MountByID(m.ID); !bound {
				ids = append(ids, m.ID)
			}
		}
		return keys.Err()
	})
	slices.Sort(ids)
	slices.Reverse(ids)
	return ids, err
}
