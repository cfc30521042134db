package launch

import (
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"

	"millrace/internal/logging"
	"millrace/internal/upgrade"
)

// Deps is what roles need besides their settings.
type Deps struct {
	Log *slog.Logger
	// LogControl is the log behind Log, whose level and latest lines the roles serve. It may be nil.
	LogControl *logging.Log
	// Version is the program's, which the members of a cluster tell each other.
	Version string
	// Environ is the environment of this process, which its instances get, too.
	Environ Environ
	// Output gets what instances log that are processes of their own, each line
	// with the instance's name before it.
	Output io.Writer
	// Process lets Remount replace the binary of a mount. It is that of BeginProcess, or nil.
	Process *upgrade.Process
}

// Environ is an environment, as os.Environ returns it.
type Environ []string

// Get returns the value of a variable, "" where there is none.
func (e Environ) Get(name string) string {
	for _, kv := range e {
		if v, ok := strings.CutPrefix(kv, name+"="); ok {
			return v
		}
	}
	return ""
}

// sudoUser returns the user who has started this process through sudo; zeros if there is none.
func (e Environ) sudoUser() (uid, gid int) {
	u, err := strconv.ParseUint(e.Get("SUDO_UID"), 10, 32)
	g, _ := strconv.ParseUint(e.Get("SUDO_GID"), 10, 32)
	if err != nil {
		return 0, 0
	}
	return int(u), int(g)
}

// without returns an environment without one of its variables.
func (e Environ) without(name string) Environ {
	return slices.DeleteFunc(slices.Clone(e), func(kv string) bool { return strings.HasPrefix(kv, name+"=") })
}

// ForChild returns the environment of a role that this process supervises. Its settings come from its
// configuration file alone, and only its parent talks to the service manager.
func (e Environ) ForChild() Environ {
	return slices.DeleteFunc(e.without(managerEnv), func(kv string) bool { return strings.HasPrefix(kv, envPrefix+"_") })
}

// SettingsError means that settings contradict each other or are malformed, whatever the host
// is like. The command line treats it as a usage error.
type SettingsError struct{ err error }

func (e *SettingsError) Error() string { return e.err.Error() }
func (e *SettingsError) Unwrap() error { return e.err }
