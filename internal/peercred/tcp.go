package peercred

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Unknown is the user of a peer on this host whose socket the kernel does not show, as when
// it is closed already.
const Unknown = -1

// Local returns the user at the other end of an accepted connection, by Unix socket or TCP.
// local is false for a peer on another host or in another network namespace.
func Local(nc net.Conn) (uid int, local bool) {
	if uid, ok := UID(nc); ok {
		return uid, true
	}
	from, to, isTCP := ends(nc)
	if !isTCP {
		return Unknown, true
	}
	// A peer chooses its own address, and may give loopback any of this host's.
	surelyHere := to.Addr().IsLoopback() || from.Addr().IsLoopback() || from.Addr() == to.Addr()
	uid, err := ownerByNetlink(from, to)
	if err != nil && surelyHere { // reading /proc is slow
		uid = ownerByProc(from, to)
	}
	return uid, surelyHere || uid != Unknown
}

// Quick is Local for an accept loop. It never reads /proc, which takes time in proportion to
// the host's sockets, so it knows no users of TCP where the kernel has no sock_diag.
func Quick(nc net.Conn) (uid int, ok bool) {
	from, to, isTCP := ends(nc)
	if !isTCP {
		return UID(nc)
	}
	uid, _ = ownerByNetlink(from, to) // Unknown after an error
	return uid, uid != Unknown
}

// ends returns the peer's address and ours.
func ends(nc net.Conn) (from, to netip.AddrPort, isTCP bool) {
	ours, _ := nc.LocalAddr().(*net.TCPAddr)
	theirs, _ := nc.RemoteAddr().(*net.TCPAddr)
	if ours == nil || theirs == nil {
		return from, to, false
	}
	return plainAddress(theirs), plainAddress(ours), true
}

// Listener returns the user who listens at an address of this host, or Unknown.
func Listener(at *net.TCPAddr) int {
	address, nobody := plainAddress(at), netip.AddrPortFrom(netip.IPv6Unspecified(), 0)
	if address.Addr().Is4() {
		nobody = netip.AddrPortFrom(netip.IPv4Unspecified(), 0)
	}
	if uid, err := ownerByNetlink(address, nobody); err == nil {
		return uid
	}
	return listenerByProc(address)
}

func plainAddress(a *net.TCPAddr) netip.AddrPort {
	ap := a.AddrPort()
	return netip.AddrPortFrom(ap.Addr().Unmap().WithZone(""), ap.Port())
}

// The structures of sock_diag(7).
type (
	socketID struct {
		SrcPort, DstPort [2]byte // big-endian
		Src, Dst         [16]byte
		Interface        uint32
		Cookie           [2]uint32
	}
	diagRequest struct {
		Header                 unix.NlMsghdr
		Family, Protocol, _, _ uint8
		States                 uint32
		ID                     socketID
	}
	diagReply struct {
		Family, State, _, _ uint8
		ID                  socketID
		_                   [3]uint32
		UID, Inode          uint32
	}
)

func newDiagRequest(from, to netip.AddrPort) diagRequest {
	const all = ^uint32(0)
	q := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: all, ID: socketID{Cookie: [2]uint32{all, all}}}
	q.Header = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	if from.Addr().Is4() {
		q.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(q.ID.SrcPort[:], from.Port())
	binary.BigEndian.PutUint16(q.ID.DstPort[:], to.Port())
	copy(q.ID.Src[:], from.Addr().AsSlice())
	copy(q.ID.Dst[:], to.Addr().AsSlice())
	return q
}

var diagWorks atomic.Bool //nolint:gochecknoglobals // a fact about the kernel

// ownerByNetlink returns the owner of the socket that is connected from one address to
// another, or Unknown. An error says that /proc may know better.
func ownerByNetlink(from, to netip.AddrPort) (int, error) {
	socket, err := socketByNetlink(from, to)
	if socket.Inode == 0 { // one that was closed has none, and shows root as its owner
		return Unknown, err
	}
	return int(socket.UID), nil
}

func socketByNetlink(from, to netip.AddrPort) (none diagReply, _ error) {
	q := newDiagRequest(from, to)
	answer, err := askKernel(q)
	if err != nil {
		return none, err
	}
	var r struct {
		Header unix.NlMsghdr
		Socket diagReply
	}
	if _, err := binary.Decode(answer, binary.NativeEndian, &r); err != nil || r.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
		if !diagWorks.Load() { // a kernel without tcp_diag says "not found" too
			return none, errors.New("sock_diag has found no socket yet")
		}
		return none, nil
	}
	diagWorks.Store(true)
	// Without a connection the kernel finds a listener on that port.
	if r.Socket.ID.DstPort != q.ID.DstPort {
		return none, nil
	}
	return r.Socket, nil
}

// askKernel does not block: the answer is queued when the request has been sent.
func askKernel(q diagRequest) ([]byte, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Close(fd) }()
	request, err := binary.Append(nil, binary.NativeEndian, q)
	if err == nil {
		err = unix.Sendto(fd, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
	}
	if err != nil {
		return nil, err
	}
	answer := make([]byte, 1024)
	n, sender, err := unix.Recvfrom(fd, answer, 0)
	if err != nil {
		return nil, err
	}
	if s, ok := sender.(*unix.SockaddrNetlink); !ok || s.Pid != 0 {
		return nil, errors.New("the answer is not the kernel's")
	}
	return answer[:n], nil
}
