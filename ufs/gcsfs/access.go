package gcsfs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"cloud.google.com/go/auth"
	"cloud.google.com/go/auth/credentials"

	"millrace/internal/errs"
	"millrace/ufs/internal/backend"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// access gets tokens. The library renews them.
type access struct {
	file *objhttp.Secret // nil: gcloud's login, or the identity of the host

	mu     sync.Mutex
	key    string // what the file had when source was made
	source *auth.Credentials
}

// findAccess returns nil for anonymous requests, which an emulator gets unless a file is named.
func findAccess(options map[string]string, emulated bool, now func() time.Time) (*access, error) {
	file := options["credentials_file"]
	anonymous := emulated && file == ""
	switch err := backend.BoolOption(options, "anonymous", &anonymous); {
	case err != nil:
		return nil, err
	case anonymous && file != "":
		return nil, errors.New("options anonymous and credentials_file exclude each other")
	case anonymous:
		return nil, nil //nolint:nilnil // there is none
	}
	if file = cmp.Or(file, os.Getenv("GOOGLE_APPLICATION_CREDENTIALS")); file == "" { //nolint:forbidigo // as the library does
		return &access{}, nil
	}
	secret, err := objhttp.FileSecret(file, now)
	if err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	a := &access{file: secret}
	if _, err := a.credentials(); err != nil {
		return nil, fmt.Errorf("credentials in %s: %w", file, err)
	}
	return a, nil
}

// credentials returns the present ones. A file that was replaced by a broken one leaves the old ones in place.
func (a *access) credentials() (*auth.Credentials, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var key string
	if a.file != nil {
		key = a.file.Value()
	}
	if a.source != nil && key == a.key {
		return a.source, nil
	}
	found, err := parseCredentials(key)
	if a.key = key; err == nil {
		a.source = found
	} else if a.source == nil {
		return nil, err
	}
	return a.source, nil
}

func parseCredentials(key string) (*auth.Credentials, error) {
	options := &credentials.DetectOptions{Scopes: []string{"https://www.googleapis.com/auth/devstorage.read_write"}}
	if key == "" {
		return credentials.DetectDefault(options)
	}
	var file struct {
		Type credentials.CredType `json:"type"`
	}
	if json.Unmarshal([]byte(key), &file) != nil || file.Type == "" { // the parser's message would quote the key
		return nil, errors.New("want the JSON file of a service account's key, of workload identity federation or of gcloud's login")
	}
	return credentials.NewCredentialsFromJSON(file.Type, []byte(key), options)
}

// authorize adds a token to the headers of a request. A nil *access adds none.
func (a *access) authorize(ctx context.Context, h http.Header) error {
	if a == nil {
		return nil
	}
	source, err := a.credentials()
	if err != nil {
		return errs.Errorf(errs.Permission, "no credentials: %w", err).
			WithHint("run `gcloud auth application-default login`, give this host an identity and restart Millrace, set GOOGLE_APPLICATION_CREDENTIALS, or use anonymous=true")
	}
	token, err := source.Token(ctx)
	if err != nil {
		e := errs.Errorf(errs.Unavailable, "get a token: %s", strings.Join(strings.Fields(err.Error()), " "))
		if refused, ok := errors.AsType[*auth.Error](err); !ok || refused.Response == nil || refused.Response.StatusCode/100 != 4 || refused.Temporary() {
			return &objstore.Failure{Err: e, TurnedDown: true}
		}
		e.Kind = errs.Permission
		return e
	}
	h.Set("Authorization", "Bearer "+token.Value)
	return nil
}
