package security

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"millrace/internal/audit"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

// WarnBefore is how long before a certificate expires that is a warning.
const WarnBefore = 30 * 24 * time.Hour

// Transport makes and takes the connections of one role. The zero value is always off: it
// neither encrypts nor authenticates. It is safe for concurrent use, and copies are the same
// Transport.
type Transport struct {
	s  *state
	to Role // whom it dials; "" is Master

	relay bool // see Relay
	bulk  bool // see ForBulk
}

type state struct {
	cfg   Config
	role  Role
	log   *slog.Logger
	audit *audit.Log
	users map[int]string // Config.LocalUsers, by user ID
	conns registry
	now   atomic.Pointer[material] // nil: off

	batches batches

	reloading sync.Mutex
	said      string // the warnings that were logged last
}

// Open reads the files of a process of a role, and starts nothing. Without Config.AuditLog
// there is no audit log.
func Open(cfg Config, role Role, log *slog.Logger) (Transport, error) {
	s := &state{cfg: cfg, role: role, log: log}
	if cfg.AuditLog != "" {
		s.audit = audit.New(cfg.AuditLog, log)
	}
	m, err := s.read()
	if err = errors.Join(cfg.Validate(), err, s.lookUpUsers()); err != nil {
		return Transport{}, errs.E(errs.Invalid, "set up security", "", err)
	}
	s.now.Store(m)
	return Transport{s: s}, nil
}

// read returns what the files hold; nil if security is off. Once it is on, it stays on.
func (s *state) read() (*material, error) {
	if s.cfg.Mode == Off {
		return nil, nil //nolint:nilnil // as said above
	}
	m, err := readMaterial(&s.cfg, s.role)
	if errors.Is(err, errAbsent) && s.cfg.Mode == Auto && s.cfg.TokenFile == "" && s.now.Load() == nil {
		if m == nil || s.cfg.inHome() { // an authority there may be that of a cluster which the user only reads
			return nil, nil //nolint:nilnil // as said above
		}
	}
	return m, err
}

func (t Transport) material() *material {
	if t.s == nil {
		return nil
	}
	return t.s.now.Load()
}

// Run reloads the files periodically until ctx ends. Several may run at a time.
func (t Transport) Run(ctx context.Context) {
	for more := t.s != nil; more; more = wait.For(ctx, t.s.cfg.ReloadInterval.Std()) == nil {
		t.Reload()
	}
}

// Reload reads the files now, and closes the connections that they no longer allow.
func (t Transport) Reload() {
	s := t.s
	s.reloading.Lock()
	defer s.reloading.Unlock()
	m, err := s.read()
	if err != nil {
		err = fmt.Errorf("the files were not reloaded: %w", err)
	} else if !m.same(s.now.Load()) {
		s.now.Store(m)
		s.log.Info("the files of security have changed", "mode", t.Mode(), "identity", t.Identity().String())
	}
	s.conns.review(s.now.Load())
	err = errors.Join(append(t.Warnings(), err)...)
	if text := fmt.Sprint(err); text != s.said {
		if s.said = text; err != nil {
			s.log.Warn("security needs attention", "error", err)
		}
	}
}

// Equal reports whether two are the same, for whoever compares configurations that hold one.
func (t Transport) Equal(o Transport) bool { return t == o }

// On reports whether security is on now.
func (t Transport) On() bool { return t.material() != nil }

// Required reports whether callers without a certificate or token are refused, whatever their uid.
func (t Transport) Required() bool { return t.s != nil && t.s.cfg.Mode == Required }

// Mode returns how other hosts are treated: Off, Permissive or Required.
func (t Transport) Mode() string {
	switch {
	case !t.On():
		return Off
	case t.s.cfg.Mode == Permissive:
		return Permissive
	default:
		return Required
	}
}

// CheckExposed refuses to let a process of a role listen beyond loopback without a certificate.
func (c *Config) CheckExposed(role Role) error {
	if c.Mode == Off {
		return nil
	}
	m, err := readMaterial(c, role)
	if errors.Is(err, errAbsent) || err == nil && m.certificate == nil {
		return errs.Errorf(errs.Invalid, "other hosts reach this address, and this process uses no %s.crt with %s from %s", role, AuthorityFile, cmp.Or(c.Dir, "security.dir")).
			WithHint(`either give it certificates (docs/security.md, "Closing an open cluster"), ` +
				`or set security.mode = "off", which gives full access to whoever reaches it`)
	}
	return err
}

// Identity returns that of this process's certificate, if it has one.
func (t Transport) Identity() Identity {
	if m := t.material(); m != nil {
		return m.self
	}
	return Identity{}
}

// Expiry returns when this process's certificate, or an authority above it, expires; the
// zero time without a certificate.
func (t Transport) Expiry() time.Time {
	m := t.material()
	if m == nil || len(m.chain) == 0 {
		return time.Time{}
	}
	chains, err := m.chain[0].Verify(x509.VerifyOptions{Roots: m.roots, Intermediates: poolOf(m.chain[1:]), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	if err != nil {
		return firstEnd(m.chain)
	}
	return firstEnd(chains[0])
}

// Warnings returns the problems that need attention although the Transport works.
func (t Transport) Warnings() (list []error) {
	m := t.material()
	if m == nil {
		return nil
	}
	if err := CheckPrivate(m.secretFile); err != nil {
		list = append(list, err)
	}
	if end := t.Expiry(); !end.IsZero() && time.Until(end) < WarnBefore {
		list = append(list, fmt.Errorf("the certificate of %v is valid until %s only: issue a new one", m.self, end.Format(time.RFC3339)))
	}
	return list
}

// Audit adds an event to the audit log while security is on.
func (t Transport) Audit(e audit.Event) {
	if t.On() {
		t.s.audit.Add(e)
	}
}

// Refuse adds to the audit log that a call was refused, and returns why.
func (t Transport) Refuse(c Caller, call, target string, why error) error {
	t.Audit(audit.Event{Who: c.Who(), For: c.For, From: c.From, Call: call, Target: target, Refused: true, Error: why.Error()})
	return why
}
