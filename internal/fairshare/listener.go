package fairshare

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// pruneSample bounds the work for a connection that finds no slot.
const pruneSample = 1024

// Descriptors is New for connections or open files: the limit is at most a quarter of the files that the
// process may open.
func Descriptors(limit int) *Slots {
	var files unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &files) == nil {
		limit = int(min(uint64(limit), files.Cur/4))
	}
	return New(limit)
}

// Listener shares a limit of open connections among their peers, and closes those beyond it.
// Only one goroutine at a time may call Accept.
//
// The connections are l's own, since TLS, the peer's uid and sendfile need the socket itself.
// So nobody reports their Close: closed ones are looked for when a slot is needed.
func Listener(l net.Listener, limit int) net.Listener {
	return &listener{Listener: l, slots: Descriptors(limit), peers: map[syscall.Conn]string{}}
}

type listener struct {
	net.Listener

	slots *Slots
	peers map[syscall.Conn]string // of the connections that hold a slot
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	for {
		nc, err := l.Listener.Accept()
		socket, ok := nc.(syscall.Conn)
		if err != nil || !ok {
			return nc, err
		}
		if peer := Peer(nc); l.acquire(peer) {
			l.peers[socket] = peer
			return nc, nil
		}
		_ = nc.Close() // nothing was read or sent
	}
}

func (l *listener) acquire(peer string) bool {
	if l.slots.TryAcquire(peer) {
		return true
	}
	l.prune()
	return l.slots.TryAcquire(peer)
}

// prune releases the slots of the closed connections in a sample, which the map's order makes random.
func (l *listener) prune() {
	left := pruneSample
	for socket, peer := range l.peers {
		if raw, err := socket.SyscallConn(); err != nil || raw.Control(func(uintptr) {}) != nil {
			delete(l.peers, socket)
			l.slots.Release(peer)
		}
		if left--; left == 0 {
			return
		}
	}
}
