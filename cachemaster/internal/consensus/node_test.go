package consensus

import (
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"millrace/internal/errs"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func testConfig() Config {
	return Config{
		HeartbeatTimeout: time.Second, ElectionTimeout: time.Second, LeaderLeaseTimeout: 500 * time.Millisecond,
		CommitTimeout: 50 * time.Millisecond, ApplyTimeout: 10 * time.Second,
		SnapshotInterval: 10 * time.Second, SnapshotEntries: 8192, TrailingEntries: 8192,
	}
}

// echoFSM answers each command with its text.
type echoFSM struct{ raft.FSM }

func (echoFSM) Apply(l *raft.Log) any { return string(l.Data) }

// startAlone returns the leader of a group of one. The caller closes it.
func startAlone(t *testing.T) *Node {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n := New(testConfig(), Deps{Dir: t.TempDir(), Listener: l, Log: slog.New(slog.DiscardHandler), FSM: echoFSM{}, Applied: func() uint64 { return 0 }})
	if err = n.Open(t.Context()); err == nil {
		err = n.Start([]raft.Server{{ID: raft.ServerID(n.ID()), Address: raft.ServerAddress(n.Address())}})
	}
	if err != nil {
		t.Fatal(err)
	}
	<-n.LeaderCh()
	return n
}

func TestApplyReturnsTheAnswer(t *testing.T) {
	t.Parallel()
	n := startAlone(t)
	defer n.Close()
	if answer, err := n.Apply(t.Context(), []byte("any command")); err != nil || answer != "any command" {
		t.Errorf("%v, %v", answer, err)
	}
}

// TestFoundingIsKept: the mark of a disk does not change, and a broken file is
// not taken for a new disk.
func TestFoundingIsKept(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var marks []string
	for range 2 {
		if err := markDisk(dir); err != nil {
			t.Fatal(err)
		}
		f, err := ReadOrigin(dir)
		if err != nil {
			t.Fatal(err)
		}
		marks = append(marks, f.Disk)
	}
	if marks[0] == "" || marks[0] != marks[1] {
		t.Errorf("the marks are %q", marks)
	}
	if err := os.WriteFile(filepath.Join(dir, originFile), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := markDisk(dir); !errors.Is(err, errs.Corrupt) {
		t.Errorf("a broken file: %v", err)
	}
}

// TestStopAnswersWhatWasAsked: Raft ends when it has answered what it was
// asked; what it is asked later it may never answer.
func TestStopAnswersWhatWasAsked(t *testing.T) {
	t.Parallel()
	n, goOn, answer := startAlone(t), make(chan struct{}), make(chan error, 1)
	n.wg.Go(func() {
		<-goOn
		answer <- n.raft.VerifyLeader().Error()
	})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()
	select {
	case <-stopped:
		t.Fatal("it stopped with a request pending")
	case <-time.After(100 * time.Millisecond):
	}
	close(goOn)
	select {
	case err := <-answer:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Fatal("Raft ended without an answer")
	}
	<-stopped
}

// TestLostLeadershipDecidesNothing: only what surely was not committed is answered by
// naming another leader.
func TestLostLeadershipDecidesNothing(t *testing.T) {
	t.Parallel()
	n := startAlone(t)
	defer n.Close()
	for cause, want := range map[error]errs.Kind{raft.ErrLeadershipLost: errs.Unavailable, raft.ErrNotLeader: errs.NotLeader} {
		if err := n.uncommitted(cause, "commit"); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", "a commit: "+cause.Error(), err, want)
		}
		if err := n.changed(cause, "remove master", "m0"); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", "a change of the group: "+cause.Error(), err, want)
		}
	}
}

// TestDiskFails: the failure of a leader's disk is none of the client's, which
// asks the next leader.
func TestDiskFails(t *testing.T) {
	t.Parallel()
	full := &os.PathError{Op: "write", Path: "raft.db", Err: syscall.ENOSPC}
	if err := (&Node{}).translate(full, "commit"); errs.KindOf(err) != errs.Unavailable {
		t.Errorf("got %v, of kind %v", err, errs.KindOf(err))
	}
}
