package launch

import (
	"fmt"
	"os"
	"strings"

	"millrace/internal/errs"
)

// minSecret is the minimum length of the events secret, in bytes.
const minSecret = 16

// readEventsSecret returns the secret in a file; "" if none is named.
func readEventsSecret(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	b, err := os.ReadFile(file)
	secret := strings.TrimSpace(string(b))
	if err == nil && (len(secret) < minSecret || strings.ContainsAny(secret, " \t\r\n")) {
		err = fmt.Errorf("want one word of at least %d characters", minSecret)
	}
	if err != nil {
		return "", errs.E(errs.Invalid, "read master.events_secret_file", file, err).WithHint("`openssl rand -hex 32` prints a secret to put there")
	}
	return secret, nil
}

// onThisHost returns the name under which `millrace sync` reports a mount or gateway of this process.
func onThisHost(what string) string {
	if host, err := os.Hostname(); err == nil {
		return what + " on " + host
	}
	return what
}
