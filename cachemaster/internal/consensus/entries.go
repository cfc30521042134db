package consensus

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"

	"millrace/cachemaster/internal/damage"
)

// checkedLog gives each entry a checksum, whatever stores it. That lies in Log.Extensions, which all
// releases store and replicate, so followers check the leader's. An entry that an earlier release has stored may have none.
type checkedLog struct {
	raft.LogStore

	path string // for errors
}

func checksumOf(entry *raft.Log) []byte {
	head := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{byte(entry.Type)}, entry.Index), entry.Term)
	return binary.BigEndian.AppendUint32(nil, crc32.Update(crc32.ChecksumIEEE(head), crc32.IEEETable, entry.Data))
}

// StoreLog implements raft.LogStore.
func (l checkedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. The leader sends again what it refuses.
func (l checkedLog) StoreLogs(entries []*raft.Log) error {
	checked := make([]*raft.Log, len(entries))
	for i, entry := range entries {
		checked[i] = new(*entry)
		checked[i].Extensions = checksumOf(entry)
		if len(entry.Extensions) > 0 && !bytes.Equal(entry.Extensions, checked[i].Extensions) {
			return fmt.Errorf("entry %d of the Raft log was damaged on its way", entry.Index)
		}
	}
	return l.LogStore.StoreLogs(checked)
}

// GetLog implements raft.LogStore.
func (l checkedLog) GetLog(index uint64, entry *raft.Log) error {
	*entry = raft.Log{}
	if err := l.LogStore.GetLog(index, entry); err != nil {
		return err
	}
	if entry.Index != index || len(entry.Extensions) > 0 && !bytes.Equal(entry.Extensions, checksumOf(entry)) {
		return damage.Errorf(l.path, "entry %d does not match its checksum", index)
	}
	return nil
}

// liveLog is the log of a node that runs.
type liveLog struct {
	checkedLog

	node *Node
}

// GetLog implements raft.LogStore. A damaged entry stops the node, unless a snapshot can stand in for it.
func (l liveLog) GetLog(index uint64, entry *raft.Log) error {
	err := l.checkedLog.GetLog(index, entry)
	if damage.In(err) == nil {
		return err
	}
	if newer, _ := snapshotAfter(l.node.snaps, index-1); newer != nil { // without the list there is none
		return raft.ErrLogNotFound
	}
	return l.node.logDB.fail(err)
}

// checkLog reads the entries that no snapshot has.
func (n *Node) checkLog(ctx context.Context) (last raft.Log, err error) {
	newest, err := snapshotAfter(n.snaps, 0)
	if err != nil {
		return last, err
	}
	end, err := n.logDB.LastIndex()
	if err != nil || end == 0 {
		return last, err
	}
	index := uint64(1)
	if newest != nil {
		index = min(newest.Index+1, end) // Raft reads the last one in any case
	}
	for ; index <= end && err == nil; index++ {
		err = cmp.Or(ctx.Err(), n.logDB.checked().GetLog(index, &last))
	}
	if !errors.Is(err, raft.ErrLogNotFound) {
		return last, err
	}
	return last, n.checkCut(index - 1)
}

// checkCut returns damage unless Raft has cut an entry off the log, at either end.
func (n *Node) checkCut(index uint64) error {
	before, beforeErr := n.logDB.LastIndex()
	missing := errors.Is(n.logDB.GetLog(index, new(raft.Log)), raft.ErrLogNotFound)
	after, afterErr := n.logDB.LastIndex()
	newer, err := snapshotAfter(n.snaps, index-1)
	if err = cmp.Or(beforeErr, afterErr, err); err != nil || !missing || newer != nil || min(before, after) < index {
		return err
	}
	return damage.Errorf(n.logDB.bolt.path, "entry %d is missing", index)
}

// checkStored verifies what Raft will read when it starts, and would panic on or trust.
func (n *Node) checkStored(ctx context.Context) error {
	last, err := n.checkLog(ctx)
	if err = cmp.Or(n.logDB.Complete(), err); err != nil {
		return err
	}
	// Each is absent at first. Damage to a value is in Err, and damage to a key makes it absent.
	term, _ := n.logDB.GetUint64([]byte(termKey))
	voteTerm, _ := n.logDB.GetUint64([]byte(voteTermKey))
	candidate, _ := n.logDB.Get([]byte(candidateKey))
	if n.logDB.Err() == nil && (term < max(last.Term, voteTerm) || candidate != nil && voteTerm == 0) {
		return damage.Errorf(n.logDB.bolt.path, "its term or its vote is missing")
	}
	return n.logDB.Err()
}

// Scrub reads the log and the newest snapshot. Damage to the former stops the node. The latter is replaced.
func (n *Node) Scrub(ctx context.Context) error {
	// The write-ahead log is read only at the start, so nothing stays in it for long. Failed tells of an error.
	_ = n.logDB.write(n.logDB.Checkpoint)
	if _, err := n.checkLog(ctx); damage.In(err) != nil {
		return n.logDB.fail(err)
	} else if err != nil {
		return err
	}
	newest, err := snapshotAfter(n.snaps, 0)
	if newest == nil {
		return err
	}
	_, content, err := n.snaps.Open(newest.ID)
	if err != nil {
		return err
	}
	return content.Close()
}
