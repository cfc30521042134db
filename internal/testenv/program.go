package testenv

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"millrace/internal/testmode"
)

// programEnv names the program millrace that tests run, which make has built.
const programEnv = "MILLRACE_BINARY"

// WithProgram runs tests with the program millrace, which it builds if make has not, and
// returns their exit status. run gets its path. The program's processes inherit the long
// timers of testmode from this one.
func WithProgram(run func(binary string) int) int {
	fail := func(what string, err error) int {
		fmt.Fprintln(os.Stderr, what, err)
		return 1
	}
	for _, variable := range testmode.Env() {
		name, value, _ := strings.Cut(variable, "=")
		if err := os.Setenv(name, value); err != nil {
			return fail("set the timers:", err)
		}
	}
	if binary := os.Getenv(programEnv); binary != "" {
		return run(binary)
	}
	dir, err := os.MkdirTemp("", "millrace-program-")
	if err != nil {
		return fail("make a directory:", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	binary := filepath.Join(dir, "millrace")
	build := exec.CommandContext(context.Background(), "go", "build", "-o", binary, "millrace/cmd/millrace")
	build.Stdout, build.Stderr = os.Stderr, os.Stderr
	if err := build.Run(); err != nil {
		return fail("build millrace:", err)
	}
	return run(binary)
}
