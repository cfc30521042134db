// Package judgetest fakes the masters for tests of a gateway's authorization.
package judgetest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"testing"

	"millrace/internal/access"
	"millrace/internal/audit"
	"millrace/internal/errs"
	"millrace/internal/security"
)

const (
	// Gateway is the name of the gateway under test.
	Gateway = "gw"
	// Secret is the secret of all key pairs.
	Secret = "planted-secret"
)

// Masters implements judge.Masters. Its fields must not change during a call.
type Masters struct {
	Grants  map[string][]access.Grant // by name
	Holders map[string]string         // names, by access key
	Err     error                     // returned by all calls
}

// At returns grants of one level.
func At(l access.Level, paths ...string) (grants []access.Grant) {
	for _, p := range paths {
		grants = append(grants, access.Grant{Level: l, Path: p})
	}
	return grants
}

// OwnRights returns the rights of Gateway.
func (m *Masters) OwnRights(ctx context.Context) (access.Rights, error) {
	return m.RightsOf(ctx, Gateway)
}

// RightsOf returns the grants of that name alone.
func (m *Masters) RightsOf(_ context.Context, name string) (access.Rights, error) {
	return access.Rights{Name: name, Grants: m.Grants[name]}, m.Err
}

// SigningKey derives a key from Secret.
func (m *Masters) SigningKey(ctx context.Context, accessKey, day, region string) ([]byte, access.Rights, error) {
	r, err := m.RightsOf(ctx, m.Holders[accessKey])
	if err == nil && r.Name == "" {
		err = errs.NotFound
	}
	return security.S3SigningKey(Secret, day, region), r, err
}

// VerifySignature checks a signature of version 2 by Secret.
func (m *Masters) VerifySignature(ctx context.Context, accessKey, text, signature string) (access.Rights, bool, error) {
	_, r, err := m.SigningKey(ctx, accessKey, "", "")
	return r, security.IsS3SignatureV2(Secret, text, signature), err
}

// Drain returns the events of an audit log and removes the file. It fails the test if the log
// contains Secret.
func Drain(tb testing.TB, file string) (events []audit.Event) {
	tb.Helper()
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for line := range bytes.Lines(text) {
		var e audit.Event
		err = errors.Join(err, json.Unmarshal(line, &e))
		events = append(events, e)
	}
	if err = errors.Join(err, os.Remove(file)); err != nil || bytes.Contains(text, []byte(Secret)) {
		tb.Fatalf("the audit log: %v\n%s", err, text)
	}
	return events
}
