package health

import (
	"context"
	"fmt"
	"log/slog"

	"millrace/client"
)

// mostNamed is how many files of the recovery directories a summary names.
const mostNamed = 10

// RecoveryFiles returns the oldest files that could not be stored, of the workers that answer
// at once. It asks them only if the status counts some.
func RecoveryFiles(ctx context.Context, c *client.Client, st *client.Status) []client.RecoveryFile {
	if st.Counters.RecoveryFiles == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*Patience)
	defer cancel()
	files, _ := c.RecoveryFiles(ctx) // the count stands for those that are missing
	return files[:min(len(files), mostNamed)]
}

func (e *checker) recoveryFiles(ctx context.Context, st *client.Status) []client.RecoveryFile {
	c, err := client.Dial(ctx, e.Client, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		return nil
	}
	defer c.Close()
	return RecoveryFiles(ctx, c, st)
}

// checkRecovery reports the files that could not be stored. Only a probe names them, since that
// needs a call to the workers with the caller's own rights.
func (e *checker) checkRecovery(ctx context.Context, st *client.Status) {
	left := st.Counters.RecoveryFiles
	if e.Probe && left > 0 {
		for _, f := range e.recoveryFiles(ctx, st) {
			e.Problem("recovery of "+f.Path, fmt.Sprintf("it was not stored, and worker %s keeps it in %s: %s", f.Worker, f.Dir, f.Reason),
				fmt.Sprintf("millrace recovery store %s, or millrace recovery discard %[1]s", f.ID))
			left--
		}
	}
	if left > 0 {
		e.Problem("recovery", fmt.Sprintf("%d written files were not stored, and are kept for recovery", left), "millrace recovery ls")
	}
}
