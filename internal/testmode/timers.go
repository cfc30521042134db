package testmode

import (
	_ "embed"
	"os"
	"strings"

	"millrace/internal/config"
)

//go:embed timers.env
var timersFile string

// timers returns the lines NAME=value of timers.env.
func timers() (env []string) {
	for line := range strings.Lines(timersFile) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			env = append(env, line)
		}
	}
	return env
}

// Env returns what a test adds to the environment of the program: the long timers,
// and where the race detector reports.
func Env() []string { return append(timers(), "GORACE="+os.Getenv("GORACE")) }

// DefaultTimers returns the environment that undoes the long timers. It is for tests
// of how a failure is detected.
func DefaultTimers() (env []string) {
	for _, line := range timers() {
		name, _, _ := strings.Cut(line, "=")
		env = append(env, name+"=") // an empty variable counts as unset
	}
	return env
}

// WithTimers returns the configuration of a section, such as "master", with the long
// timers. It is Env for roles that run in the test's own process.
func WithTimers[Config any](section string, cfg Config) Config {
	if _, err := config.Load(&cfg, config.Sources{Prefix: "MILLRACE_" + strings.ToUpper(section), Environ: timers()}); err != nil {
		panic("timers.env: " + err.Error())
	}
	return cfg
}
