package work

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/internal/must"
	"millrace/internal/testenv"
)

func run(t *testing.T, row Row, runs int, builds ...string) (*score.Results, error) {
	t.Helper()
	results := &score.Results{}
	row.Server = system.Generated
	return results, (&Runner{Dir: t.TempDir(), Builds: builds, Runs: runs, Progress: io.Discard}).Run(t.Context(), row, results)
}

func TestAnotherSystemBeginsEachRun(t *testing.T) {
	var order []string
	results, err := run(t, Row{
		Systems: []system.System{system.Unmanaged("base", score.Baseline), system.Unmanaged("up", score.Ours), system.Unmanaged("absent", score.Peer, "no-such-program")},
		Work: func(_ context.Context, t *Turn) error {
			order = append(order, t.Name+"/"+t.Tool.Binary)
			t.Note("", 1, "")
			return nil
		},
	}, 2, "a", "b")
	must.OK(t, err)
	if got := strings.Join(order, " "); got != "base/a up/a up/b up/a up/b base/a" {
		t.Error("the order is", got)
	}
	if len(results.Series) != 3 || len(results.Series[2].Samples) != 2 || len(results.Omitted) != 1 {
		t.Errorf("%+v", results)
	}
}

func TestAFailedTurnLeavesNoSampleAndOnlyAPeerMayFail(t *testing.T) {
	for kind, tolerated := range map[score.Kind]bool{score.Peer: true, score.Ours: false, score.Baseline: false} {
		results, err := run(t, Row{Systems: []system.System{system.Unmanaged("x", kind)}, Work: func(_ context.Context, t *Turn) error {
			t.Note("", 1, "")
			return errors.New("wrong bytes")
		}}, 1, "")
		if (err == nil) != tolerated || (len(results.Omitted) == 1) != tolerated || results.Series != nil {
			t.Errorf("%s: %+v, %v", kind, results, err)
		}
	}
}

func TestReadersFindDamagedFiles(t *testing.T) {
	testenv.RequireCommand(t, "python3", "--version")
	d := rig.Flat("set", 3, readSize+100)
	damages := map[string]func([]byte) []byte{
		"none":    func(b []byte) []byte { return b },
		"short":   func(b []byte) []byte { return b[:readSize] },
		"flipped": func(b []byte) []byte { b[len(b)-1]++; return b },
	}
	for name, c := range map[string]struct {
		read      Workload
		everyByte bool
	}{
		"epoch": {Epoch(d), true}, "in order": {InOrder(d), true}, "tar": {Tar(d), true}, "compare": {Compare(d), true},
		"unchecked": {Read{Set: d, Unchecked: true}.Do, false}, "python": {PythonEpoch(d), false},
	} {
		for damage, change := range damages {
			harm := func(_ context.Context, t *Turn) error {
				b, err := io.ReadAll(d.Objects[2].Reader())
				return errors.Join(err, os.WriteFile(t.Path(d.Objects[2].Key), change(b), 0o600))
			}
			_, err := run(t, Row{Stored: []rig.Dataset{d}, Systems: []system.System{system.Disk()}, Work: Steps(harm, Untimed(c.read))}, 1, "")
			if found := damage == "short" || damage == "flipped" && c.everyByte; found != (err != nil) {
				t.Errorf("%s, damage %s: %v", name, damage, err)
			}
		}
	}
}
