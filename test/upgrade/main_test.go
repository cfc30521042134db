package upgrade

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"millrace/internal/testenv"
	"millrace/test/hosts"
	"millrace/test/opener"
)

// waitTimeout bounds every wait for something that must happen: it is generous,
// since it only decides how long a broken build takes to fail.
const waitTimeout = 90 * time.Second

const (
	// binaryEnv names this build's millrace.
	binaryEnv = "MILLRACE_BINARY"
	// nextEnv names another build of the same source, which has nextVersion.
	nextEnv     = "NEXT_BINARY"
	nextVersion = "the-next"
)

func TestMain(m *testing.M) {
	opener.Main()
	os.Exit(buildAndRun(m))
}

// buildAndRun builds all programs before it enters namespaces of its own, where
// no modules can be fetched.
func buildAndRun(m *testing.M) int {
	if hosts.Inside() {
		return m.Run()
	}
	if flag.Parse(); testing.Short() { // all tests here are long
		return m.Run()
	}
	if testenv.Released.Missing() == nil {
		for _, release := range testenv.Releases() {
			if _, err := release.Binary(context.Background()); err != nil {
				fmt.Fprintln(os.Stderr, err)
				return 1
			}
		}
	}
	return testenv.WithProgram(func(binary string) int {
		dir, err := os.MkdirTemp("", "millrace-next-")
		if err == nil {
			defer func() { _ = os.RemoveAll(dir) }()
			err = errors.Join(os.Setenv(binaryEnv, binary), buildNext(filepath.Join(dir, "millrace")))
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return hosts.Main(m.Run, waitTimeout)
	})
}

func buildNext(binary string) error {
	build := exec.CommandContext(context.Background(), "go", "build", "-ldflags", "-s -w -X main.version="+nextVersion, "-o", binary, "millrace/cmd/millrace")
	build.Stdout, build.Stderr = os.Stderr, os.Stderr
	return errors.Join(build.Run(), os.Setenv(nextEnv, binary))
}

// bounded returns a context that ends after waitTimeout.
func bounded(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)
	return ctx
}
