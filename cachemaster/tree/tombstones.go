package tree

import (
	"cmp"
	"strings"

	"millrace/api"
)

func tombstonesKey(worker string) string { return key(tombstones) + worker + "\x00" }

func tombstoneKey(worker string, id uint64) string {
	return tombstonesKey(worker) + string(encodeNumber(id))
}

// bury gives a replica its tombstone. If the last backup may name it, it is retained first.
func (t *Tx) bury(r *api.TreeReplica) {
	k := tombstoneKey(r.GetWorker(), r.GetId())
	if backup := load[api.TreeBackup](t, backupKey); r.GetId() <= backup.GetCounter() {
		k = key(retained, uint64(backup.GetTimeNs())) + k
	}
	t.put(k, nil)
}

// Tombstones returns up to limit replicas that a worker is to delete.
func (t *Tx) Tombstones(worker string, limit int) (ids []uint64) {
	for _, rest := range t.rests(tombstonesKey(worker), limit) {
		ids = append(ids, number(rest))
	}
	return ids
}

func (t *Tx) forgetTombstones(worker string) {
	for _, id := range t.Tombstones(worker, unlimited) {
		t.delete(tombstoneKey(worker, id))
	}
	for _, rest := range t.rests(key(retained), unlimited) {
		if strings.HasPrefix(rest[numberSize:], tombstonesKey(worker)) {
			t.delete(key(retained) + rest)
		}
	}
}

// Restored reports whether the trees come from a restore whose time no TreeBackup has noted yet.
func (t *Tx) Restored() bool {
	backup := load[api.TreeBackup](t, backupKey)
	return backup != nil && backup.GetTimeNs() == 0
}

func (c *change) noteBackup() {
	c.save(backupKey, &api.TreeBackup{TimeNs: cmp.Or(c.now, 1), Counter: c.Counter()})
	for _, rest := range c.rests(key(retained, 0), unlimited) {
		c.delete(key(retained, 0) + rest)
		c.put(key(retained, uint64(c.now))+rest, nil)
	}
}

// RetainsFor reports whether replicas are retained for a backup that was taken before a time.
func (t *Tx) RetainsFor(beforeNs int64) bool { return len(t.retainedFor(beforeNs, 1)) > 0 }

func (t *Tx) retainedFor(beforeNs int64, limit int) (rests []string) {
	for rest := range t.scan(key(retained), string(encodeNumber(1))) {
		if len(rests) == limit || int64(number(rest)) >= beforeNs {
			break
		}
		rests = append(rests, rest)
	}
	return rests
}

// release gives their tombstones to replicas that are retained for backups before a time.
func (t *Tx) release(beforeNs int64) {
	for _, rest := range t.retainedFor(beforeNs, purgeBudget) {
		t.delete(key(retained) + rest)
		t.put(rest[numberSize:], nil)
	}
}
