package peercred

import "net"

// Quick is Local for an accept loop. It never reads /proc, which takes time in proportion to
// the host's sockets, so it knows no users of TCP where the kernel has no sock_diag.
func Quick(nc net.Conn) (uid int, ok bool) {
	ours, isTCP := nc.LocalAddr().(*net.TCPAddr)
	theirs, _ := nc.RemoteAddr().(*net.TCPAddr)
	if !isTCP || theirs == nil {
		return UID(nc)
	}
	uid, _ = ownerByNetlink(plainAddress(theirs), plainAddress(ours)) // Unknown after an error
	return uid, uid != Unknown
}
