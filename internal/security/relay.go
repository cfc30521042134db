package security

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/metadata"
)

const (
	voucherHeader = "millrace-voucher-bin"
	// voucherContext keeps the signature of a voucher from being that of an access token.
	voucherContext = "Millrace voucher 1\x00"
	// voucherLife outlasts any HTTP request, also where clocks differ by minutes.
	voucherLife = 15 * time.Minute
)

// voucher is a master's signed statement to the other masters about who has called it by HTTP.
type voucher struct {
	Role   Role      `json:"role"` // of the caller's certificate; empty without one
	Name   string    `json:"name"`
	From   string    `json:"from"`
	Expiry time.Time `json:"expiry"`
}

// relayed is the caller for whom a Relay calls. Its zero value is the key in the context.
type relayed struct {
	caller Caller
	token  string
}

// Relay returns the Transport by which a master calls masters for others. It shows no
// certificate, so that a call has the rights of whom OnBehalfOf names, and else none.
func (t Transport) Relay() Transport {
	t.relay = true
	return t
}

// OnBehalfOf returns a context whose calls through a Relay are authorized as those of a caller,
// with the token that it sent, if any.
func OnBehalfOf(ctx context.Context, c Caller, token string) context.Context {
	// The user counts wherever token and voucher do not, as on a plain connection.
	return context.WithValue(withUser(ctx, c.User), relayed{}, relayed{c, token})
}

// IsToken reports whether a text has the form of a token.
func IsToken(text string) bool { return validToken.MatchString(text) }

// relayHeaders returns what says to a master for whom a call is made.
func (m *material) relayHeaders(ctx context.Context) (map[string]string, error) {
	r, _ := ctx.Value(relayed{}).(relayed)
	content, err := json.Marshal(voucher{r.caller.Identity.Role, r.caller.Identity.Name, r.caller.From, time.Now().Add(voucherLife)})
	if err != nil {
		return nil, err
	}
	signed, err := m.sign(voucherContext, content)
	headers := map[string]string{voucherHeader: string(signed)}
	if r.token != "" {
		headers[tokenHeader] = tokenScheme + r.token
	}
	return headers, err
}

// Vouched returns the caller for whom a master has relayed a call, or c, which CallerIn
// returned, if the call is c's own. For a gateway's call it sets Caller.For.
func (t Transport) Vouched(ctx context.Context, c Caller) Caller {
	return forwarded(ctx, t.byVoucher(ctx, c))
}

func (t Transport) byVoucher(ctx context.Context, c Caller) Caller {
	signed := metadata.ValueFromIncomingContext(ctx, voucherHeader)
	if len(signed) == 0 || !c.TLS || c.Refused != nil {
		return c
	}
	var v voucher
	content, err := t.material().signedContent(voucherContext, []byte(signed[0]))
	if err == nil {
		err = json.Unmarshal(content, &v)
	}
	if err == nil && time.Now().After(v.Expiry) {
		err = errors.New("it has expired; compare the clocks of the masters")
	}
	if err != nil {
		c.Refused = refusal(fmt.Errorf("the voucher for the caller is invalid: %w", err))
		return c
	}
	return Caller{Identity: Identity{Role: v.Role, Name: v.Name}, From: v.From, TLS: true}
}
