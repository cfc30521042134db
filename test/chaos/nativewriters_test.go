package main

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/rpc"
	"os"
	"testing"
	"testing/synctest"

	"millrace/internal/must"
	"millrace/test/opener"
)

// flawed is a local directory with one flaw.
type flawed struct {
	byMount

	flaw string
}

var errRefused = errors.New("refused")

func (f flawed) write(ctx context.Context, path string, data []byte, off int64, keep bool) error {
	switch {
	case f.flaw == "loses overwrites" && keep:
		return nil
	case f.flaw == "tears overwrites that fail" && keep:
		return errors.Join(errRefused, f.byMount.write(ctx, path, data[:len(data)/2], off, keep))
	case f.flaw == "fails after the change" && keep:
		return errors.Join(errRefused, f.byMount.write(ctx, path, data, off, keep))
	}
	return f.byMount.write(ctx, path, data, off, keep)
}

func (f flawed) rename(ctx context.Context, from, to string) error {
	switch f.flaw {
	case "fails before the change":
		return errRefused
	case "loses a file whose rename fails":
		return errors.Join(errRefused, f.byMount.remove(ctx, from))
	}
	return f.byMount.rename(ctx, from, to)
}

func (f flawed) remove(ctx context.Context, path string) error {
	if f.flaw == "loses removals" {
		return nil
	}
	return f.byMount.remove(ctx, path)
}

func (f flawed) openLog(ctx context.Context, path string) (logFile, error) {
	if f.flaw == "loses what was synced if close fails" {
		return forgetful{}, nil
	}
	return f.byMount.openLog(ctx, path)
}

type forgetful struct{}

func (forgetful) Write(p []byte) (int, error) { return len(p), nil }
func (forgetful) Sync() error                 { return nil }
func (forgetful) Close() error                { return errRefused }

func (f flawed) read(_ context.Context, path string) ([]byte, error) {
	data, err := os.ReadFile(f.point + path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return data, err
}

func TestNativeFlawsAreFound(t *testing.T) {
	for flaw, violation := range map[string]bool{
		"none": false, "fails before the change": false, "fails after the change": false,
		"loses overwrites": true, "tears overwrites that fail": true, "loses a file whose rename fails": true,
		"loses removals": true, "loses what was synced if close fails": true,
	} {
		synctest.Test(t, func(t *testing.T) {
			here, there := net.Pipe()
			go opener.Serve(there)
			files := opener.Process{Client: rpc.NewClient(here)}
			defer files.Close()
			f := flawed{byMount{t.TempDir(), files}, flaw}
			must.OK(t, os.Mkdir(f.point+native, 0o700))
			r := &nativeWriter{name: "w", dir: native, way: f, inSteps: true, read: f.read, files: map[string][]byte{}}
			rng := rand.New(rand.NewPCG(1, 0))
			var found error
			for n := 0; n < 60 && (found == nil || errors.Is(found, errFailed)); n++ {
				found = r.change(t.Context(), rng, false)
			}
			if errors.Is(found, errWrong) != violation || r.confirmed == 0 {
				t.Errorf("%s: got %v after %d confirmed changes", flaw, found, r.confirmed)
			}
		})
	}
}
