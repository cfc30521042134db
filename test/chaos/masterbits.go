package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"millrace/test/harness"
)

func (w *world) flipState(ctx context.Context, rng *rand.Rand) error {
	return w.flipMaster(ctx, rng, "state.db", `"cluster_id"`)
}

func (w *world) flipLog(ctx context.Context, rng *rand.Rand) error {
	return w.flipMaster(ctx, rng, "raft.db", "CurrentTerm")
}

// flipMaster flips a bit of a text in a master's file, and waits until that is repaired.
func (w *world) flipMaster(ctx context.Context, rng *rand.Rand, file, text string) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	p := w.cluster.Masters()[rng.IntN(masters)]
	if err := noDamage(p); err != nil {
		return err
	}
	w.log.HappenTo(p.Name, "a bit flips in a master's "+file)
	p.Kill()
	path := filepath.Join(p.DataDir(), file)
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	flipped := []byte(text)
	flipped[rng.IntN(len(flipped))] ^= 1 << rng.IntN(8)
	if err := os.WriteFile(path, bytes.ReplaceAll(content, []byte(text), flipped), 0o600); err != nil {
		return err
	}
	if err := p.Launch(ctx); err != nil {
		return err
	}
	journal := filepath.Join(p.DataDir(), "damage.json")
	if report, err := os.ReadFile(journal); !bytes.Contains(report, []byte(file+" is damaged")) {
		return errors.Join(fmt.Errorf("%s has not reported its flipped bit", p.Name), err)
	}
	return os.Remove(journal)
}

// noDamage fails if a master has found damage that flipMaster did not make. So no other fault may damage
// its files, or make its state differ from the others'.
func noDamage(p *harness.Process) error {
	if report, err := os.ReadFile(filepath.Join(p.DataDir(), "damage.json")); err == nil {
		return fmt.Errorf("%s has found damage: %s", p.Name, report)
	}
	return nil
}
