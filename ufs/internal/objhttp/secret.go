package objhttp

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// secretTTL is how long the content of a file is used before it is read again.
const secretTTL = time.Second

// Secret is a key or a token. It is safe for concurrent use.
type Secret struct {
	file string
	now  func() time.Time

	mu    sync.Mutex
	value string
	read  time.Time
}

// FixedSecret returns one that never changes.
func FixedSecret(value string) *Secret { return &Secret{value: strings.TrimSpace(value)} }

// FileSecret returns the one in a file, which may be replaced at any time.
func FileSecret(file string, now func() time.Time) (*Secret, error) {
	s := &Secret{file: file, now: now}
	return s, s.load()
}

// OptionSecret returns the one that the option NAME_env or NAME_file names; nil if neither is set.
func OptionSecret(options map[string]string, name string, now func() time.Time) (*Secret, error) {
	variable, file := options[name+"_env"], options[name+"_file"]
	switch value := os.Getenv(variable); { //nolint:forbidigo // the option names it
	case variable != "" && file != "":
		return nil, fmt.Errorf("options %[1]s_env and %[1]s_file exclude each other", name)
	case file != "":
		s, err := FileSecret(file, now)
		if err != nil {
			return nil, fmt.Errorf("option %s_file: %w", name, err)
		}
		return s, nil
	case variable == "":
		return nil, nil //nolint:nilnil // there is none
	case value == "": // its name is not repeated: it may be the secret itself
		return nil, fmt.Errorf("option %s_env: want the name of an environment variable that is set", name)
	default:
		return FixedSecret(value), nil
	}
}

// Value returns the present one. While its file is missing or empty, that is the last one that it had.
func (s *Secret) Value() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file != "" && s.now().Sub(s.read) >= secretTTL {
		_ = s.load() // the server tells if the old one is no good
	}
	return s.value
}

func (s *Secret) load() error {
	s.read = s.now()
	content, err := os.ReadFile(s.file)
	if err != nil {
		return err
	}
	value := strings.TrimSpace(strings.TrimPrefix(string(content), "\uFEFF"))
	if value == "" {
		return errors.New(s.file + " is empty")
	}
	s.value = value
	return nil
}
