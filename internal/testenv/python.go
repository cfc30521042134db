package testenv

import (
	"errors"
	"os"
	"testing"
)

// Python returns the interpreter that has the packages of sdk/python/requirements-dev.txt, or
// skips the test.
func Python(tb testing.TB) string {
	tb.Helper()
	python := os.Getenv("MILLRACE_PYTHON")
	if python == "" {
		Need("python").require(tb, errors.New("MILLRACE_PYTHON is not set, as `make test` does"))
	}
	return python
}
