package writes

import (
	"context"
	"errors"
	"time"

	"millrace/api/wire"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// store is an under-store that can be written.
type store struct {
	ufs.Writer

	parts  ufs.Uploader  // nil if it takes whole files only
	server ufs.Forwarder // nil unless it is S3
	mount  uint64
}

func (s *Service) withStore(ctx context.Context, mount uint64, use func(store) error) error {
	opened, release, err := s.host.Store(ctx, mount)
	if err != nil {
		return err
	}
	defer release()
	w, ok := ufs.As[ufs.Writer](opened)
	if !ok {
		return errs.E(errs.ReadOnly, "", "", errors.New("this kind of under-store cannot be written"))
	}
	parts, _ := ufs.As[ufs.Uploader](opened)
	server, _ := ufs.As[ufs.Forwarder](opened)
	return use(store{w, parts, server, mount})
}

// senderOf returns the sender that a host has for all its uploads, or else a new one.
func senderOf(host Host, stall time.Duration) *sender.Sender {
	if h, ok := host.(interface{ Sender() *sender.Sender }); ok {
		return h.Sender()
	}
	return sender.New(stall)
}

// Throttled says that a mount's under-store has asked for fewer requests.
func (s *Service) Throttled(mount uint64) { s.sender.Throttled(mount) }

// inTurn calls send when the under-store may take one more upload, of n bytes, if that is still wanted.
func (d *draft) inTurn(ctx context.Context, s store, n int64, p admit.Priority, send func() error) error {
	return d.transfer.InTurn(ctx, s.mount, n, p, func() error {
		if err := d.goOn(); err != nil {
			return err
		}
		return send()
	})
}

// retry repeats attempt while the under-store is unreachable or busy.
func (d *draft) retry(ctx context.Context, r request, attempt func() error) error {
	return d.transfer.Retry(ctx, func(err error) bool { return d.transient(r, err) }, attempt)
}

// transient reports whether a later attempt may succeed. A retry does not repair the failure of a
// disk, be it that of the drafts or of a local directory.
func (d *draft) transient(r request, err error) bool {
	return sender.Transient(err) && !ufskind.Of(r.to.Mount.GetUri()).Local && (d.file == nil || d.file.State().Err == nil)
}

// version returns what the under-store is told of the new version.
func (r request) version() ufs.Draft {
	v := ufs.Draft{
		Path: r.to.Path, ID: r.GetId(), Attr: wire.ToChange(r.GetCommit().GetAttr()),
		Headers: make(map[string]string), Amends: r.GetBaseLength() > 0 || r.GetAppend() && len(r.GetTag()) > 0,
	}
	v.SameFile = v.Amends || r.GetRecover() // which mounts ask for
	for name, value := range r.GetHeaders() {
		v.Headers[name] = string(value)
	}
	return v
}
