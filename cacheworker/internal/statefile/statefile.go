// Package statefile reads and writes the small files that a worker keeps in its data directory.
package statefile

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"

	"github.com/google/renameio/v2"

	"millrace/internal/errs"
)

// Read passes the content of a file to decode, unless the file does not exist. An error of
// decode is errs.Corrupt. op names the operation in errors.
func Read(op, name string, decode func([]byte) error) error {
	b, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return errs.Wrap(err, op, name)
	}
	if err := decode(b); err != nil {
		return errs.E(errs.Corrupt, op, name, err)
	}
	return nil
}

// WriteJSON replaces a file atomically by one line of JSON.
func WriteJSON(name string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return renameio.WriteFile(name, append(b, '\n'), 0o600)
}
