package upgrade

import (
	"context"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"millrace/internal/testenv"
	"millrace/test/hosts"
	"millrace/test/opener"
)

// waitTimeout bounds every wait for something that must happen: it is generous,
// since it only decides how long a broken build takes to fail.
const waitTimeout = 90 * time.Second

// binaryEnv names this build's millrace.
const binaryEnv = "MILLRACE_BINARY"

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
		if err := os.Setenv(binaryEnv, binary); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return hosts.Main(m.Run, waitTimeout)
	})
}

// bounded returns a context that ends after waitTimeout.
func bounded(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)
	return ctx
}
