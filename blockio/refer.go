package blockio

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"millrace/block"
	"millrace/internal/errs"
)

const (
	referFixed  = readPayloadSize + 8 // of a REFER, without the slow worker's ID and the ticket
	maxReferral = 12 + maxIDText      // of one in the answer
)

// ReferRequest asks the owner of some bytes where to read them. The asker is a worker that is about to
// cache them, so later askers may be referred to it.
type ReferRequest struct {
	Extent      block.Extent // at most MaxReadLength
	Priority    Priority
	ReadThrough bool // the owner starts to fetch what it lacks
	Slowest     Lag  // of the asker's recent sources; may be zero
}

// Lag is how long a worker took to answer a read.
type Lag struct {
	Worker block.WorkerID
	Took   time.Duration
}

// Referral names the source of an extent.
type Referral struct {
	Extent block.Extent
	Worker block.WorkerID
	Depth  int // how many hops the source is from the owner; 0 for the owner
}

// Referrer is a Handler that refers workers to each other.
type Referrer interface {
	// Refer returns referrals that cover req.Extent in order, at most one for each page. The ticket is as in
	// Handler.Open, and ctx as in File.Read.
	Refer(ctx context.Context, t *block.Ticket, asker block.WorkerID, req ReferRequest) ([]Referral, error)
}

func appendReferRequest(b []byte, req ReferRequest) []byte {
	b = appendReadPayload(b, readPayload{Offset: uint64(req.Extent.Offset), Length: uint32(req.Extent.Length)})
	b = binary.LittleEndian.AppendUint32(b, uint32(min(req.Slowest.Took.Milliseconds(), math.MaxUint32)))
	return appendText(b, req.Slowest.Worker)
}

func (c *serverConn) prepareRefer(r *request, b []byte) error {
	f := fields{b: b[readPayloadSize:]}
	r.slowest = Lag{Took: time.Duration(f.u32()) * time.Millisecond, Worker: block.WorkerID(f.text(maxIDText))}
	if f.err != nil {
		return errs.E(errs.Invalid, "refer", "", f.err)
	}
	return c.prepareOpenRead(r, b[:readPayloadSize], f.b)
}

// refer answers REFER.
func (r *request) refer() error {
	defer r.conn.giveRoom(r.size)
	if _, err := r.authorize(r.ticket); err != nil {
		return err
	}
	req := ReferRequest{Extent: r.ranges[0], Priority: r.read.Priority, ReadThrough: r.read.ReadThrough, Slowest: r.slowest}
	referrals, err := r.conn.srv.referrer.Refer(r.ctx, r.ticket, r.conn.worker, req)
	if err != nil {
		return err
	}
	var b []byte
	for _, to := range referrals {
		b = binary.LittleEndian.AppendUint32(b, uint32(to.Extent.Length))
		b = binary.LittleEndian.AppendUint32(b, uint32(to.Depth))
		b = appendText(b, to.Worker)
	}
	r.allowed = int64(len(b))
	return r.Write(b)
}

// Refer returns referrals that cover req.Extent in order. Without FeatureRefer in Hello it is errs.Unsupported.
func (c *Conn) Refer(ctx context.Context, t *block.Ticket, req ReferRequest) ([]Referral, error) {
	const op = "ask for referrals at"
	if err := c.offers(FeatureRefer, op); err != nil {
		return nil, err
	}
	if req.Extent.Length > MaxReadLength {
		return nil, errs.E(errs.Invalid, op, c.addr, errors.New("the extent is longer than a read may be"))
	}
	payload, err := appendTicket(appendReferRequest(nil, req), t)
	if err != nil {
		return nil, err
	}
	first, end := t.Geometry().PageRange(req.Extent)
	o := ReadOptions{Priority: req.Priority, ReadThrough: req.ReadThrough}
	answer, err := c.ask(ctx, op, o.header(opRefer, 0, payload), payload, make([]byte, (end-first)*maxReferral))
	if err != nil {
		return nil, err
	}
	referrals, ok := parseReferrals(answer, req.Extent)
	if !ok {
		return nil, errs.E(errs.Corrupt, op, c.addr, errors.New("the referrals do not cover the extent in whole pages"))
	}
	return referrals, nil
}

func parseReferrals(b []byte, e block.Extent) (all []Referral, ok bool) {
	next := e.Offset
	for f := (fields{b: b}); len(f.b) > 0; {
		to := Referral{Extent: block.Extent{Offset: next, Length: int64(f.u32())}, Depth: int(f.u32()), Worker: block.WorkerID(f.text(maxIDText))}
		if next = to.Extent.End(); f.err != nil || next != e.End() && next%block.PageSize != 0 {
			return nil, false
		}
		all = append(all, to)
	}
	return all, next == e.End()
}
