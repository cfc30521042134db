// Package redact removes secrets from text that leaves the cluster in a bug report.
// Millrace itself prints none, but it quotes other servers' errors and users' names, which
// may hold some. Secrets are found by value where they are known, and otherwise by shape.
//
// Invariant: a replacement by shape removes no quote, so JSON, TOML and metrics can still
// be parsed.
package redact

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// Mark stands where a secret was.
	Mark = "REDACTED"
	// Signature matches that of a signed URL or a SAS. Its group has the name.
	Signature = `(?i)([?&](?:sig|signature|x-amz-signature|x-goog-signature)=)[^\s"&]*`
	// minSecret is the length below which a value would match ordinary text too often.
	minSecret = 6
	// maxFile bounds what is read of a file of secrets.
	maxFile = 1 << 20
)

var (
	secretName = regexp.MustCompile(`(?i)secret|token(?:_|$)|passw|credential|_key$|_key_id$|_headers$|connection_string`)
	placeName  = regexp.MustCompile(`(?i)_(file|dir|directory|path|uri|env)$`)

	wholeSecret = regexp.MustCompile(`millrace_(?:join_[0-9a-f]{64}_)?[0-9a-f]{64}|\b(?:AKIA|ASIA)[0-9A-Z]{16}\b|` +
		`-----BEGIN [A-Z ]*PRIVATE KEY-----[^"]*?-----END [A-Z ]*PRIVATE KEY-----`)
	signature   = regexp.MustCompile(Signature)
	urlUser     = regexp.MustCompile(`://[^\s"\\/]+@`)
	namedSecret = regexp.MustCompile(`(?i)((?:secret|password|passwd|token|signature|\bsig|credential|(?:secret|access|account|api)[_-]?key(?:_?id)?)` +
		`(?:=(?:\\?"\b)?| = "?|\\?": ?\\?")|\bBearer |Authorization: Basic )[^\s"\\&]+`)
)

// HasSignature reports whether text has that of a signed URL or a SAS.
func HasSignature(text string) bool { return signature.MatchString(text) }

// Signatures returns text without those, for a message that repeats what a user has pasted.
func Signatures(text string) string { return signature.ReplaceAllString(text, "${1}"+Mark) }

// Secrets is a set of known secrets. The zero value knows none, and removes by shape only.
type Secrets struct{ values []string }

// Add adds a secret, also as it looks in URLs and between quotes.
func (s *Secrets) Add(secret string) {
	if secret = strings.TrimSpace(secret); len(secret) < minSecret {
		return
	}
	quoted := strconv.Quote(secret)
	s.values = append(s.values, secret, url.QueryEscape(secret), url.PathEscape(secret), quoted[1:len(quoted)-1])
	if inJSON, err := json.Marshal(secret); err == nil {
		s.values = append(s.values, string(inJSON[1:len(inJSON)-1]))
	}
}

// AddEnviron adds the values of the variables whose names say that they are secret.
func (s *Secrets) AddEnviron(environ []string) {
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		if name = strings.TrimSpace(name); secretName.MatchString(name) && !placeName.MatchString(name) {
			s.Add(value)
		}
	}
}

// AddFile adds what a file holds: one secret, or lines like those of ~/.aws/credentials.
// A file that cannot be read adds nothing.
func (s *Secrets) AddFile(name string) {
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() {
		return
	}
	f, err := os.Open(name)
	if err != nil {
		return
	}
	defer f.Close()
	content, _ := io.ReadAll(io.LimitReader(f, maxFile)) // what was read is still of use
	s.Add(string(content))
	s.AddEnviron(strings.Split(string(content), "\n"))
}

// Clean returns text with Mark in the place of each secret.
func (s *Secrets) Clean(text []byte) []byte {
	// The longest come first, since one secret may be a part of another.
	values := slices.SortedFunc(slices.Values(s.values), func(a, b string) int { return cmp.Or(len(b)-len(a), cmp.Compare(a, b)) })
	for _, v := range slices.Compact(values) {
		text = bytes.ReplaceAll(text, []byte(v), []byte(Mark))
	}
	text = wholeSecret.ReplaceAll(text, []byte(Mark))
	text = urlUser.ReplaceAll(text, []byte("://"+Mark+"@"))
	return namedSecret.ReplaceAll(text, []byte("${1}"+Mark))
}
