package blockio

import (
	"context"

	"millrace/internal/bounds"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// ShowPass replaces the access token by which the server authorizes requests, also those of
// open handles. An empty one withdraws the last one. A refused one is errs.Permission and
// changes nothing. Without FeaturePass in Hello it is errs.Unsupported.
func (c *Conn) ShowPass(ctx context.Context, pass []byte) error {
	const op = "send an access token to"
	if err := c.offers(FeaturePass, op); err != nil {
		return err
	}
	if err := bounds.Between("its length", len(pass), 0, security.MaxPass); err != nil {
		return errs.E(errs.Invalid, op, c.addr, err)
	}
	k := c.newCall()
	if err := c.do(ctx, op, k, &header{Op: opPass, Block: noBlock, Length: uint32(len(pass))}, pass); err != nil {
		return err
	}
	defer c.recycle(k)
	return k.end.err(op, c.addr)
}
