package otlp

import (
	"errors"
	"net/url"

	"millrace/internal/bounds"
)

// Config is the section [tracing].
type Config struct {
	// Endpoint is the URL of a collector that takes OTLP over HTTP, such as
	// "http://127.0.0.1:4318". Set it for mounts and workers. Headers, such as
	// one with a key, come from OTEL_EXPORTER_OTLP_HEADERS. Empty: tracing is off.
	Endpoint string `toml:"endpoint"`
	// SampleShare is the part of its opens and reads that a mount traces, from 0
	// to 1. Workers follow the mount's choice.
	SampleShare float64 `toml:"sample_share"`
}

// DefaultConfig returns the defaults.
func DefaultConfig() Config { return Config{SampleShare: 0.01} }

// Validate checks all fields.
func (c Config) Validate() error {
	var endpoint error
	if c.Endpoint != "" {
		_, endpoint = c.url()
	}
	return errors.Join(endpoint, bounds.Between("sample_share", c.SampleShare, 0, 1))
}

// url returns where spans are posted. Its errors do not quote the endpoint, which may hold
// a password.
func (c Config) url() (string, error) {
	u, err := url.Parse(c.Endpoint)
	switch {
	case err != nil, u.Scheme != "http" && u.Scheme != "https", u.Host == "":
		return "", errors.New("endpoint: want a URL such as http://127.0.0.1:4318")
	case u.User != nil, u.RawQuery != "":
		return "", errors.New("endpoint: want a URL without a user or a query; keys belong in OTEL_EXPORTER_OTLP_HEADERS")
	case u.Path == "" || u.Path == "/":
		u.Path = "/v1/traces"
	}
	return u.String(), nil
}
