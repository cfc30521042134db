package daemon

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"millrace/internal/errs"
)

// Way is the route from this host to an address.
type Way struct {
	To netip.Addr
	// From is the address of this host that the other end sees. The zero Addr: there is no
	// route.
	From netip.Addr
}

// Here reports whether the route ends on this host.
func (w Way) Here() bool { return w.To == w.From || w.To.IsLoopback() || w.To.IsUnspecified() }

// wayTimeout bounds the DNS lookup.
const wayTimeout = 3 * time.Second

// FindWay finds the route to HOST:PORT. Nothing is sent there; a name is looked up.
func FindWay(ctx context.Context, address string) (Way, error) {
	ctx, cancel := context.WithTimeout(ctx, wayTimeout)
	defer cancel()
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return Way{}, errs.E(errs.Invalid, "find a route to", address, err)
	}
	if host == "" {
		host = "0.0.0.0"
	}
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err == nil && len(all) == 0 {
		err = errors.New("it has no address")
	}
	if err != nil {
		return Way{}, errs.Wrap(err, "find a route to", address)
	}
	w := Way{To: all[0].Unmap()}
	w.From = source(ctx, w.To)
	return w, nil
}

// source returns the address that this host would send from, the zero Addr without a route. To
// connect a UDP socket sends nothing.
func source(ctx context.Context, to netip.Addr) netip.Addr {
	const discard = 9
	var d net.Dialer
	c, err := d.DialContext(ctx, "udp", netip.AddrPortFrom(to, discard).String())
	if err != nil {
		return netip.Addr{}
	}
	defer func() { _ = c.Close() }()
	if from, ok := c.LocalAddr().(*net.UDPAddr); ok {
		return from.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// OwnAddress returns the address by which others are likely to reach this host:
// that from which it sends to the world, else the first one that is not loopback.
// The zero Addr: it is on no network.
func OwnAddress(ctx context.Context) netip.Addr {
	// One of the addresses that are for documentation: nobody has it.
	if from := source(ctx, netip.AddrFrom4([4]byte{198, 51, 100, 1})); from.IsValid() {
		return from
	}
	all, err := net.InterfaceAddrs()
	if err != nil {
		return netip.Addr{}
	}
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			return p.Addr()
		}
	}
	return netip.Addr{}
}
