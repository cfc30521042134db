package ufskind

import (
	"net/url"
	"regexp"
	"strings"

	"millrace/internal/errs"
	"millrace/internal/redact"
)

// Spelling is how another tool writes the URIs of a kind. The Python package gets these too.
type Spelling struct {
	Pattern string // matches all of such a URI
	URI     string // with ${1} for the first group
}

// Canonical returns the URI of an under-store for one as people paste it. It refuses one with a signature.
func Canonical(uri string) (string, error) {
	if !Of(uri).FileSystem && redact.HasSignature(uri) {
		return "", errs.Errorf(errs.Invalid, "credentials do not belong in the URI").
			WithHint(`leave out all from the "?" on; name a SAS with the option sas_token_env or sas_token_file`)
	}
	plain := uri
	if strings.HasPrefix(uri, "https://") {
		plain, _, _ = strings.Cut(plain, "#")
		plain, _, _ = strings.Cut(plain, "?")
		if decoded, err := url.PathUnescape(plain); err == nil {
			plain = decoded
		}
	}
	for _, k := range All() {
		for _, s := range k.Spellings {
			if pattern := regexp.MustCompile("(?s)^" + s.Pattern + "$"); pattern.MatchString(plain) {
				return pattern.ReplaceAllString(plain, s.URI), nil
			}
		}
	}
	return uri, nil
}
