package objhttp

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
)

// CheckEndpoint does not repeat an endpoint with a user part, which may hold a
// password.
func CheckEndpoint(endpoint string) error {
	u, err := url.Parse(endpoint)
	switch {
	case err != nil:
		return errors.New("want http(s)://HOST[:PORT]")
	case u.User != nil:
		return errors.New("a user or password does not belong in the endpoint")
	case u.RawQuery != "":
		return errors.New("want http(s)://HOST[:PORT] without a query: a signature does not belong in the endpoint")
	case (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || u.Fragment != "":
		return fmt.Errorf("want http(s)://HOST[:PORT], not %q", endpoint)
	}
	return nil
}

// KeepsSecrets reports whether the connection to an endpoint is safe from eavesdropping; "" is
// an SDK's default.
func KeepsSecrets(endpoint string) bool {
	if endpoint == "" || strings.HasPrefix(endpoint, "https://") {
		return true
	}
	u, err := url.Parse(endpoint)
	if err != nil {
		return false
	}
	ip := net.ParseIP(u.Hostname())
	return u.Hostname() == "localhost" || (ip != nil && ip.IsLoopback())
}
