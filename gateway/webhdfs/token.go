package webhdfs

import (
	"cmp"
	"context"
	"encoding/base64"
	"net"
	"net/http"
	"strings"
	"time"

	"millrace/internal/security"
)

// Hadoop's delegation token is four fields, each after its length, in base64 for URLs: an identifier,
// a password, a kind, and the service that it is for. Ours has a token of the masters as its password.

const (
	tokenKind = "SWEBHDFS delegation" //nolint:gosec // no secret
	// renewEvery is how soon Hadoop is told to renew a token, which only checks that it is still valid.
	renewEvery = 24 * time.Hour
)

// token returns the token of a request; "" if it has none.
func (c *call) token() (string, error) {
	bearer, isBearer := strings.CutPrefix(c.r.Header.Get("Authorization"), "Bearer ")
	if !isBearer {
		bearer = ""
	}
	text := cmp.Or(c.query.Get("delegation"), c.query.Get("token"), bearer)
	if text == "" || security.IsToken(text) {
		return text, nil
	}
	if token := passwordOf(text); security.IsToken(token) {
		return token, nil
	}
	return "", invalidToken("the delegation token is not one of Millrace")
}

// getToken answers GETDELEGATIONTOKEN with the caller's own token in Hadoop's form. Callers without
// one get null, as from an HDFS without security.
func getToken(ctx context.Context, c *call) error {
	if c.who.token == "" {
		return c.reply("Token", nil)
	}
	service := c.query.Get("service")
	if at, ok := ctx.Value(http.LocalAddrContextKey).(net.Addr); ok && service == "" {
		service = at.String() // Hadoop looks a token up by IP address and port
	}
	return c.reply("Token", object{"urlString": delegationToken(c.who.name, c.query.Get("renewer"), c.who.token, service)})
}

func renewToken(_ context.Context, c *call) error {
	return c.reply("long", time.Now().Add(renewEvery).UnixMilli())
}

// cancelToken leaves the token valid. YARN sends this when a job ends, and the token is its user's.
func cancelToken(_ context.Context, c *call) error { return c.done(nil) }

func delegationToken(owner, renewer, token, service string) string {
	const version, noDatesOrKeys = "\x00", "\x00\x00\x00\x00"
	identifier := version + fields(owner, renewer, "") + noDatesOrKeys
	return base64.RawURLEncoding.EncodeToString([]byte(fields(identifier, token, tokenKind, service)))
}

// The length of a field is a VInt: one byte up to 127, and else a byte that says how many follow.
const (
	mostInOneByte = 127
	oneFollows    = 0x8f
	twoFollow     = 0x8e
)

// fields encodes texts that are shorter than 64 KiB, as all in the head of a request are.
func fields(texts ...string) string {
	var b []byte
	for _, text := range texts {
		switch n := len(text); {
		case n <= mostInOneByte:
			b = append(b, byte(n))
		case n <= 0xff:
			b = append(b, oneFollows, byte(n))
		default:
			b = append(b, twoFollow, byte(n>>8), byte(n))
		}
		b = append(b, text...)
	}
	return string(b)
}

// passwordOf returns that of a delegation token; "" if it is none.
func passwordOf(urlString string) string {
	b, _ := base64.RawURLEncoding.DecodeString(strings.TrimRight(urlString, "=")) // the fields tell
	_, rest := cutField(b)
	password, _ := cutField(rest)
	return string(password)
}

func cutField(b []byte) (field, rest []byte) {
	var n int
	switch {
	case len(b) > 0 && b[0] <= mostInOneByte:
		n, b = int(b[0]), b[1:]
	case len(b) > 1 && b[0] == oneFollows:
		n, b = int(b[1]), b[2:]
	case len(b) > 2 && b[0] == twoFollow:
		n, b = int(b[1])<<8|int(b[2]), b[3:]
	default:
		return nil, nil
	}
	if n > len(b) {
		return nil, nil
	}
	return b[:n], b[n:]
}
