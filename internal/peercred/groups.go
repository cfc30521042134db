package peercred

import (
	"fmt"
	"net"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Groups returns those of the local peer with a uid, the primary one first; none if they are unknown.
//
// The kernel tells them for Unix sockets only. For TCP they are those of the process that has the
// socket, which only root can find. Failing that, they are those of /etc/group, and those that all of
// the user's processes share.
func Groups(nc net.Conn, uid int) []uint32 {
	if socket, ok := nc.(*net.UnixConn); ok {
		if groups := groupsOfSocket(socket); groups != nil {
			return groups
		}
	}
	var peer diagReply
	if from, to, isTCP := ends(nc); isTCP {
		peer, _ = socketByNetlink(from, to) // no process has the inode 0
	}
	var shared []uint32
	for _, dir := range processesOf(uid) {
		switch groups := groupsOfProcess(dir); {
		case groups == nil:
		case hasSocket(dir, peer.Inode):
			return groups
		case shared == nil:
			shared = groups
		default:
			shared = slices.DeleteFunc(shared, func(gid uint32) bool { return !slices.Contains(groups, gid) })
		}
	}
	return append(groupsOfUser(uid), shared...)
}

func groupsOfSocket(socket *net.UnixConn) (groups []uint32) {
	const most, gidSize = 1024, 4
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil
	}
	_ = raw.Control(func(fd uintptr) { // a closed socket has none
		cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
		others, size := new([most]uint32), uint32(most*gidSize)
		//nolint:gosec // package unix has no call for an array
		_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, fd, unix.SOL_SOCKET, unix.SO_PEERGROUPS, uintptr(unsafe.Pointer(others)), uintptr(unsafe.Pointer(&size)), 0)
		if err == nil && errno == 0 {
			groups = append([]uint32{cred.Gid}, others[:size/gidSize]...)
		}
	})
	return groups
}

// processesOf returns directories of /proc. Young processes come first: most new connections are theirs.
func processesOf(uid int) (dirs []string) {
	for _, name := range slices.Backward(namesIn("/proc")) {
		var st unix.Stat_t
		if dir := "/proc/" + name; name[0] <= '9' && unix.Stat(dir, &st) == nil && int(st.Uid) == uid {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// namesIn returns none if the directory is gone or private.
func namesIn(dir string) []string {
	f, err := os.Open(dir)
	if err != nil {
		return nil
	}
	defer f.Close()
	names, _ := f.Readdirnames(0)
	return names
}

func hasSocket(dir string, inode uint32) bool {
	want := fmt.Sprintf("socket:[%d]", inode)
	for _, fd := range slices.Backward(namesIn(dir + "/fd")) {
		if link, _ := os.Readlink(dir + "/fd/" + fd); link == want {
			return true
		}
	}
	return false
}

// groupsOfProcess takes the real IDs: a user can pass a socket to a set-ID program.
func groupsOfProcess(dir string) (groups []uint32) {
	status, _ := os.ReadFile(dir + "/status") // it may have ended
	for line := range strings.Lines(string(status)) {
		switch f := strings.Fields(line); {
		case len(f) < 2:
		case f[0] == "Gid:":
			groups = appendIDs(groups, f[1])
		case f[0] == "Groups:":
			groups = appendIDs(groups, f[1:]...)
		}
	}
	return groups
}

func groupsOfUser(uid int) []uint32 {
	u, err := user.LookupId(strconv.Itoa(uid))
	if err != nil {
		return nil
	}
	others, _ := u.GroupIds() // the primary one is known all the same
	return appendIDs(appendIDs(nil, u.Gid), others...)
}

func appendIDs(ids []uint32, texts ...string) []uint32 {
	for _, text := range texts {
		if id, err := strconv.ParseUint(text, 10, 32); err == nil {
			ids = append(ids, uint32(id))
		}
	}
	return ids
}
