package s3

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"millrace/internal/errs"
	"millrace/internal/security"
)

// keysEvery is how often the credentials file is checked for changes, while requests arrive.
const keysEvery = 10 * time.Second

// keys are the access keys of the credentials file, with their secrets.
type keys struct {
	file string
	log  *slog.Logger

	mu      sync.Mutex
	checked time.Time
	version fs.FileInfo
	secrets map[string]string
}

// openKeys reads the file, which must have a key.
func openKeys(file string, log *slog.Logger) (*keys, error) {
	k := &keys{file: file, log: log}
	if err := k.read(); err != nil {
		return nil, err
	}
	k.checked = time.Now()
	return k, nil
}

// secret returns the secret of an access key. The nil keys have none.
func (k *keys) secret(accessKey string) (string, bool) {
	if k == nil {
		return "", false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Since(k.checked) >= keysEvery {
		k.checked = time.Now()
		if err := k.read(); err != nil {
			k.secrets, k.version = nil, nil // the change may have been to remove a key
			k.log.Warn("the S3 gateway refuses the keys of its file until that can be read", slog.Any("error", err))
		}
	}
	s, ok := k.secrets[accessKey]
	return s, ok
}

// read reads the file if it has changed.
func (k *keys) read() error {
	const op = "read gateway.s3.credentials_file"
	info, err := os.Stat(k.file)
	if err != nil {
		return errs.Wrap(err, op, k.file)
	}
	if k.version != nil && os.SameFile(info, k.version) && info.ModTime().Equal(k.version.ModTime()) && info.Size() == k.version.Size() &&
		info.Mode() == k.version.Mode() {
		return nil
	}
	data, err := os.ReadFile(k.file)
	if err != nil {
		return errs.Wrap(err, op, k.file)
	}
	secrets, err := parseKeys(data)
	if err != nil {
		return errs.E(errs.Invalid, op, k.file, err)
	}
	if err := security.CheckPrivate(k.file); err != nil {
		k.log.Warn("other users may read the secrets of the S3 gateway: chmod 600 the file", slog.String("file", k.file), slog.Any("error", err))
	}
	k.secrets, k.version = secrets, info
	return nil
}

// parseKeys reads the format of ~/.aws/credentials. Its errors repeat nothing of the file.
func parseKeys(data []byte) (map[string]string, error) {
	secrets := map[string]string{}
	var access, secret string
	profile, begun := "", 0
	end := func() error {
		if (access == "") != (secret == "") {
			return fmt.Errorf("the profile that begins in line %d wants both aws_access_key_id and aws_secret_access_key", begun)
		}
		if access != "" {
			secrets[access] = secret
		}
		access, secret = "", ""
		return nil
	}
	lines := bufio.NewScanner(bytes.NewReader(data))
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" || line[0] == '#' || line[0] == ';' {
			continue
		}
		if line[0] == '[' {
			if err := end(); err != nil {
				return nil, err
			}
			profile, begun = line, n
			continue
		}
		name, value, ok := strings.Cut(line, "=")
		if !ok || profile == "" {
			return nil, fmt.Errorf("line %d: want [PROFILE], or NAME = VALUE below one, as in ~/.aws/credentials", n)
		}
		switch strings.ToLower(strings.TrimSpace(name)) {
		case "aws_access_key_id":
			access = strings.TrimSpace(value)
		case "aws_secret_access_key":
			secret = strings.TrimSpace(value)
		}
	}
	if err := lines.Err(); err != nil {
		return nil, err
	}
	if err := end(); err != nil {
		return nil, err
	}
	if len(secrets) == 0 {
		return nil, errors.New("it has no aws_access_key_id with aws_secret_access_key")
	}
	return secrets, nil
}
