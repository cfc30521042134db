package cachemaster

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/consensus"
	"millrace/internal/errs"
)

func (c *cluster) backup(t *testing.T) (file []byte, err error) {
	t.Helper()
	stream, err := api.NewGroupServiceClient(c.conn).Backup(t.Context(), &api.BackupRequest{})
	for err == nil {
		var reply *api.BackupReply
		reply, err = stream.Recv()
		file = slices.Concat(file, reply.GetData(), reply.GetEnd().GetSha256())
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return file, err
}

func offlineAt(dir string) Offline {
	return Offline{Config: testConfig(), DataDir: dir, Raft: "127.0.0.1:0", Now: time.Now()}
}

func endsWith(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("the error is %v, want %v", got, want)
	}
}

func TestBackupKeepsSecretsFromStrangers(t *testing.T) {
	c := start(t, t.TempDir(), nil, testConfig())
	const secret = "planted-secret"
	_, err := c.m.raft.Apply(t.Context(), fsm.Command{Key: "k", CreateToken: &fsm.Token{ID: "k", Name: "ann", S3Secret: secret}})
	endsWith(t, err, nil)
	file, err := c.backup(t)
	endsWith(t, err, errs.Permission)
	if len(file) > 0 {
		t.Errorf("%d bytes came before the refusal", len(file))
	}
	_, err = c.m.raft.Apply(t.Context(), fsm.Command{RevokeToken: &fsm.RevokeToken{ID: "k"}})
	endsWith(t, err, nil)
	_, err = c.backup(t)
	endsWith(t, err, nil)
	_, tables, err := c.m.store.Export()
	endsWith(t, err, nil)
	for _, table := range tables {
		if slices.ContainsFunc(table.Records, func(r fsm.Record) bool { return bytes.Contains(r.Value, []byte(secret)) }) {
			t.Errorf("the table %s has a revoked secret", table.Name)
		}
	}
}

func TestRestoreRefusesAndRepeats(t *testing.T) {
	c := start(t, t.TempDir(), nil, testConfig())
	whole, err := c.backup(t)
	endsWith(t, err, nil)
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "backup")
	restore := func(o Offline, content []byte) error {
		endsWith(t, os.WriteFile(file, content, 0o600), nil)
		_, err := o.Restore(t.Context(), file)
		return err
	}
	c.stop()
	flipped := slices.Clone(whole)
	flipped[len(flipped)/2] ^= 1
	for _, damaged := range [][]byte{flipped, whole[:len(whole)-1], whole[:len("millrace backup 1\n")], slices.Concat(whole, []byte{0})} {
		endsWith(t, restore(offlineAt(dir), damaged), errs.Corrupt)
	}
	endsWith(t, restore(offlineAt(dir), nil), errs.Invalid)
	behind := offlineAt(dir)
	behind.Now = behind.Now.Add(-time.Hour)
	endsWith(t, restore(behind, whole), errs.Invalid)
	_, err = offlineAt(dir).Recover(t.Context(), true)
	endsWith(t, err, errs.NotFound)

	// The second round finds what an interruption leaves, and must leap past the first.
	was := c.m.store.State()
	for range 2 {
		endsWith(t, restore(offlineAt(dir), whole), nil)
		endsWith(t, restore(offlineAt(dir), whole), errs.Exists)
		c = start(t, dir, nil, testConfig())
		c.stop()
		st := c.m.store.State()
		least := min(st.Index, st.Term, st.LastMountID, st.MountsVersion, st.PlacementEpoch, st.JobsIndex, st.Rules.Version, st.Notices.Last())
		if st.ClusterID != was.ClusterID || least <= was.Index {
			t.Fatalf("%+v follows %+v", st, was)
		}
		was = st
		interrupted := consensus.Origin{Unfinished: byRestore}
		endsWith(t, interrupted.Write(dir), nil)
		endsWith(t, interrupted.Usable(dir), errs.Invalid)
	}
}

// TestRecoverTakesSnapshotAndLog has a state machine that is behind the snapshot, and a
// revocation that is in the log alone.
func TestRecoverTakesSnapshotAndLog(t *testing.T) {
	dir := t.TempDir()
	c := start(t, dir, nil, testConfig())
	for _, id := range []string{"kept", "revoked"} {
		_, err := c.m.raft.Apply(t.Context(), fsm.Command{CreateToken: &fsm.Token{ID: id}})
		endsWith(t, err, nil)
	}
	endsWith(t, c.m.node.Snapshot(), nil)
	c.stop()
	revoke, err := fsm.Command{RevokeToken: &fsm.RevokeToken{ID: "revoked"}}.Encode()
	endsWith(t, err, nil)
	stopped, err := consensus.OpenStopped(dir)
	endsWith(t, err, nil)
	st := c.m.store.State()
	entry := &raft.Log{Index: st.Index + 1, Term: st.Term, Data: revoke}
	endsWith(t, errors.Join(stopped.Log().StoreLog(entry), stopped.Log().DeleteRange(0, st.Index), stopped.Close(), os.Remove(filepath.Join(dir, stateFile))), nil)

	for _, act := range []bool{false, true} {
		if s, err := offlineAt(dir).Recover(t.Context(), act); err != nil || s.Index != entry.Index || s.Unconfirmed != 1 {
			t.Fatalf("Recover(%v) = %+v, %v", act, s, err)
		}
	}
	for range 2 { // the second start finds a log behind the new snapshot
		c = start(t, dir, nil, testConfig())
		if tokens := c.m.store.State().Access.Tokens; len(tokens) != 1 || tokens["kept"].ID == "" {
			t.Errorf("the tokens are %v", tokens)
		}
		c.stop()
	}
}

// TestOldMasterCannotTakeAnAddress announces a master of the old group that has a member's ID.
func TestOldMasterCannotTakeAnAddress(t *testing.T) {
	dir := t.TempDir()
	start(t, dir, nil, testConfig()).stop()
	old, err := offlineAt(dir).Recover(t.Context(), true)
	endsWith(t, err, nil)
	c, elsewhere := start(t, dir, nil, testConfig()), listen(t)
	defer elsewhere.Close()
	id, at := old.Masters[0], elsewhere.Addr().String()
	reply, err := api.NewGroupServiceClient(c.conn).Announce(t.Context(), &api.AnnounceRequest{Id: id, Grpc: at, Raft: at, AppliedIndex: old.Index})
	if err != nil || reply.GetMember() || c.m.store.State().Masters[id].GRPC == at {
		t.Errorf("Announce = %v, %v; the masters are %v", reply, err, c.m.store.State().Masters)
	}
}
