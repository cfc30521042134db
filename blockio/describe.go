package blockio

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
)

const (
	querySize     = 24
	queryChecksum = 1 // a flag of the query
)

// Describer is a Handler that knows the metadata of objects.
type Describer interface {
	// Describe returns the metadata of a ticket's version. The ticket is as in Handler.Open, and
	// ctx as in File.Read.
	Describe(ctx context.Context, t *block.Ticket, q objmeta.Query) (objmeta.Metadata, error)
}

func appendQuery(b []byte, q objmeta.Query) []byte {
	var flags uint64
	if q.Checksums {
		flags = queryChecksum
	}
	le := binary.LittleEndian
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(b, uint64(q.Modified)), uint64(max(q.Age, 0))), flags)
}

func parseQuery(b []byte) objmeta.Query {
	le := binary.LittleEndian
	return objmeta.Query{
		Modified: int64(le.Uint64(b)), Age: time.Duration(min(le.Uint64(b[8:]), math.MaxInt64)), Checksums: le.Uint64(b[16:])&queryChecksum != 0,
	}
}

// describe answers DESCRIBE.
func (r *request) describe() error {
	defer r.conn.giveRoom(r.size)
	if _, err := r.authorize(r.ticket); err != nil {
		return err
	}
	m, err := r.conn.srv.describer.Describe(r.ctx, r.ticket, r.query)
	if err != nil {
		return err
	}
	r.allowed = int64(len(m))
	return r.Write([]byte(m))
}

// Describe asks for the metadata of a ticket's version. buf, of objmeta.MaxSize bytes, is used
// until it returns. Without FeatureDescribe in Hello it is errs.Unsupported.
func (c *Conn) Describe(ctx context.Context, t *block.Ticket, q objmeta.Query, buf []byte) (objmeta.Metadata, error) {
	const op = "ask for metadata at"
	if err := c.offers(FeatureDescribe, op); err != nil {
		return "", err
	}
	payload, err := t.AppendBinary(appendQuery(make([]byte, 0, 256), q))
	if err != nil {
		return "", errs.E(errs.Invalid, op, c.addr, err)
	}
	answer, err := c.ask(ctx, op, header{Op: opDescribe, Block: noBlock, Length: uint32(len(payload))}, payload, buf)
	if m := objmeta.Metadata(answer); err != nil || m.Valid() {
		return m, err
	}
	return "", errs.E(errs.Corrupt, op, c.addr, errors.New("the metadata cannot be decoded"))
}
