package objhttp

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math"
	"net"
	"net/http"
	"strconv"
	"time"
)

// TimedOut reports whether there was a connection, but no answer in time.
func TimedOut(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout() && !NotReached(err)
}

// TLSHint says what to do about a server that cannot be spoken to safely, ""
// if that is not what happened. roots is the variable that names a file of authorities.
func TLSHint(err error, roots string) string {
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok || errors.Is(err, http.ErrSchemeMismatch) {
		return "the endpoint does not speak TLS: is it http:// rather than https://, or another port?"
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return "the endpoint's certificate is signed by an authority that this host does not know: set " + roots + " to a file with the authority's certificate"
	}
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return "the endpoint's certificate is for another host: use a name that it holds"
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok {
		if invalid.Reason == x509.Expired {
			return "the endpoint's certificate is out of date, or the clock of this host is wrong"
		}
		return "the endpoint needs another certificate"
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "the endpoint needs another certificate"
	}
	if _, ok := errors.AsType[tls.AlertError](err); ok {
		return "the endpoint refuses the TLS handshake: is it the right host and port, and does it speak TLS 1.2?"
	}
	return ""
}

// NotReached reports whether a request failed before there was a connection.
func NotReached(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// RetryAfter returns how long a server asks to wait, in seconds or by a date; 0 if it does not.
func RetryAfter(h http.Header, now time.Time) time.Duration {
	header := h.Get("Retry-After")
	if seconds, err := strconv.Atoi(header); err == nil {
		return time.Duration(min(max(seconds, 0), math.MaxInt32)) * time.Second
	}
	at, err := http.ParseTime(header)
	if err != nil {
		return 0
	}
	return max(at.Sub(now), 0)
}
