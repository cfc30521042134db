package blockio

import (
	"context"
	"net"
	"strconv"
	"time"

	"millrace/block"
	"millrace/internal/peercred"
	"millrace/internal/security"
)

// Peer describes the other end of a server's connection.
type Peer struct {
	security.Caller

	// Local says that the peer uses a Unix socket, and that the kernel knows it as UID.
	Local bool
	UID   int
}

// Guard is a Handler that authorizes requests, and logs its own refusals. Without one, every
// peer that the Transport admits may do everything.
type Guard interface {
	// Greet is called for each hello, with its access token, which may be empty. An error
	// refuses the connection. The token must not be kept.
	Greet(p Peer, pass []byte) (Guest, error)
}

// Guest is the principal of one connection, and authorizes its requests. It is safe for
// concurrent use.
type Guest interface {
	// Show replaces the access token. It must not wait, nor keep the token.
	Show(pass []byte) error
	// Judge authorizes the opening of a ticket, or a TOUCH, which has none. The handle may
	// then be used until the returned time (zero: for ever), or until the next access token.
	Judge(ctx context.Context, op string, t *block.Ticket) (until time.Time, err error)
}

// verdict is for how long a handle may be used without asking the Guest.
type verdict struct {
	until  time.Time
	tokens uint64 // serverConn.tokens before the Guest was asked
}

func (v verdict) holds(now time.Time, tokens uint64) bool {
	return v.tokens == tokens && (v.until.IsZero() || now.Before(v.until))
}

// identify finds out who has connected, and returns what to use for the connection.
func (s *Server) identify(ctx context.Context, raw net.Conn) (net.Conn, Peer, error) {
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	if err := raw.SetDeadline(time.Now().Add(s.cfg.HandshakeTimeout.Std())); err != nil {
		return nil, Peer{}, err
	}
	nc, caller, err := s.cfg.Security.Accept(raw)
	p := Peer{Caller: caller}
	if p.UID, p.Local = peercred.UID(raw); p.Local {
		p.From = "uid " + strconv.Itoa(p.UID)
	}
	return nc, p, err
}

// greet returns an error if the peer is refused.
func (c *serverConn) greet(pass []byte) (err error) {
	if c.srv.guard == nil {
		return c.srv.cfg.Security.Admit(c.peer.Caller, security.AnyRole)
	}
	if !security.Private(c.nc) {
		pass = nil
	}
	c.guest, err = c.srv.guard.Greet(c.peer, pass)
	return err
}

// takeToken handles a PASS. The goroutine that reads frames calls it, so that the token applies
// to all later requests.
func (c *serverConn) takeToken(pass []byte) error {
	defer c.tokens.Add(1)
	return c.guest.Show(pass)
}

// authorize asks whether the request may use a ticket.
func (r *request) authorize(t *block.Ticket) (v verdict, err error) {
	if c := r.conn; c.guest != nil {
		v.tokens = c.tokens.Load()
		v.until, err = c.guest.Judge(r.ctx, r.head.Op.name(), t)
	}
	return v, err
}

// reauthorize asks about the request's handle again, if its verdict has expired.
func (r *request) reauthorize() error {
	if !r.verdictExpired {
		return nil
	}
	v, err := r.authorize(r.handle.ticket)
	if err == nil {
		r.conn.mu.Lock()
		defer r.conn.mu.Unlock()
		r.handle.verdict = v
	}
	return err
}

// openNow opens the ticket of an OPEN_READ if that takes no waiting.
func (r *request) openNow() {
	if c := r.conn; c.srv.prompt != nil {
		v := verdict{tokens: c.tokens.Load()}
		var f File
		if f, v.until = c.srv.prompt.OpenNow(r.ctx, c.guest, r.ticket); f != nil {
			r.handle = r.newFile(f, r.ticket, v)
		}
	}
}

// openTicket opens a ticket if the Guest allows it.
func (r *request) openTicket(t *block.Ticket) (*openFile, error) {
	v, err := r.authorize(t)
	if err != nil {
		return nil, err
	}
	f, err := r.conn.srv.handler.Open(r.ctx, t)
	if err != nil {
		return nil, err
	}
	return r.newFile(f, t, v), nil
}

// newFile returns an open file, of which the caller has the one reference.
func (r *request) newFile(f File, t *block.Ticket, v verdict) *openFile {
	return &openFile{file: f, ticket: t, geometry: t.Geometry(), size: r.size, refs: 1, verdict: v}
}
