package fairshare

import (
	"net"
	"sync"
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
func Listener(l net.Listener, limit int) *SharedListener {
	return &SharedListener{Listener: l, slots: Descriptors(limit), peers: map[socket]string{}}
}

// SharedListener is the result of Listener.
type SharedListener struct {
	net.Listener

	slots *Slots
	mu    sync.Mutex
	peers map[socket]string // of the connections that hold a slot
}

type socket interface {
	net.Conn
	syscall.Conn
}

// Accept implements net.Listener.
func (l *SharedListener) Accept() (net.Conn, error) {
	for {
		nc, err := l.Listener.Accept()
		if s, ok := nc.(socket); err != nil || !ok || l.admit(s) {
			return nc, err
		}
		_ = nc.Close() // nothing was read or sent
	}
}

func (l *SharedListener) admit(s socket) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	peer := Peer(s)
	if !l.slots.TryAcquire(peer) {
		if l.prune(); !l.slots.TryAcquire(peer) {
			return false
		}
	}
	l.peers[s] = peer
	return true
}

// CloseConns closes the connections that were accepted so far.
func (l *SharedListener) CloseConns() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for s := range l.peers {
		_ = s.Close() // it may be closed already
	}
}

// prune releases the slots of the closed connections in a sample, which the map's order makes random.
func (l *SharedListener) prune() {
	left := pruneSample
	for s, peer := range l.peers {
		if raw, err := s.SyscallConn(); err != nil || raw.Control(func(uintptr) {}) != nil {
			delete(l.peers, s)
			l.slots.Release(peer)
		}
		if left--; left == 0 {
			return
		}
	}
}
