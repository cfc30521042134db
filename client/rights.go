package client

import (
	"context"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/access"
)

// OwnRights returns what the masters let this client do. It is for Millrace's gateways;
// programs use WhoAmI.
func (c *Client) OwnRights(ctx context.Context) (access.Rights, error) {
	reply, err := askAccess(ctx, c.masters, "ask for this client's grants", &api.GetPassRequest{}, api.AccessServiceClient.GetPass)
	return wire.ToRights(reply.GetRights()), err
}

// RightsOf returns what a name may do, for a gateway that authorizes its callers.
func (c *Client) RightsOf(ctx context.Context, name string) (access.Rights, error) {
	reply, err := askAccess(ctx, c.masters, "ask for the grants of "+name, &api.RightsOfRequest{Name: name}, api.AccessServiceClient.RightsOf)
	return wire.ToRights(reply), err
}

// SigningKey returns the key by which a key pair for S3 signs on one day, YYYYMMDD, in one
// region, and what its holder may do. It needs a gateway's certificate. A pair that is
// unknown, revoked or expired is ErrNotFound.
func (c *Client) SigningKey(ctx context.Context, accessKey, day, region string) ([]byte, access.Rights, error) {
	r := &api.SigningKeyRequest{AccessKey: accessKey, Day: day, Region: region}
	reply, err := askAccess(ctx, c.masters, "ask for a signing key", r, api.AccessServiceClient.SigningKey)
	return reply.GetKey(), wire.ToRights(reply.GetRights()), err
}

// VerifySignature has the masters check a signature of version 2, and returns the rights of the
// key's holder if it is right. Only a gateway may ask. Errors are those of SigningKey.
func (c *Client) VerifySignature(ctx context.Context, accessKey, text, signature string) (_ access.Rights, valid bool, _ error) {
	r := &api.VerifySignatureRequest{AccessKey: accessKey, Text: []byte(text), Signature: []byte(signature)}
	reply, err := askAccess(ctx, c.masters, "verify a signature", r, api.AccessServiceClient.VerifySignature)
	return wire.ToRights(reply.GetRights()), reply.GetRights() != nil, err
}

// VerifyToken returns what the holder of a token may do, by the SHA-256 that the masters keep of it.
// Only a gateway may ask. A token that is unknown, revoked or expired is ErrNotFound.
func (c *Client) VerifyToken(ctx context.Context, hash string) (access.Rights, error) {
	reply, err := askAccess(ctx, c.masters, "verify a token", &api.VerifyTokenRequest{Hash: hash}, api.AccessServiceClient.VerifyToken)
	return wire.ToRights(reply), err
}
