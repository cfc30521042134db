package mounter

import (
	"encoding/binary"
	"math"
)

// The little of the kernel's FUSE protocol that a standIn needs; see linux/fuse.h.
const (
	opLookup      = 1
	opForget      = 2
	opGetattr     = 3
	opStatfs      = 17
	opFlush       = 25
	opOpendir     = 27
	opInterrupt   = 36
	opBatchForget = 42
	opStatx       = 52

	notifyInvalidateInode = 2
	notifyResend          = 7

	rootNode      = 1
	requestBuffer = 2 << 20 // the kernel requires a buffer that fits the longest write
)

type request struct {
	op       uint32
	id, node uint64
	body     []byte
}

// parseRequest reads a fuse_in_header.
func parseRequest(b []byte) request {
	e := binary.NativeEndian
	return request{op: e.Uint32(b[4:]), id: e.Uint64(b[8:]), node: e.Uint64(b[16:]), body: b[40:]}
}

// message puts a fuse_out_header before a body. With the ID 0 it is a notification.
func message(id uint64, result int32, body []byte) []byte {
	const headerSize = 16
	b := binary.NativeEndian.AppendUint32(nil, uint32(headerSize+len(body)))
	b = binary.NativeEndian.AppendUint32(b, uint32(result))
	return append(binary.NativeEndian.AppendUint64(b, id), body...)
}

// expiredEntry is a fuse_entry_out that expires at once, so the kernel uses only its file type.
func expiredEntry(node uint64, fileType uint32) []byte {
	const size, modeAt, linksAt = 128, 100, 104
	b := make([]byte, size)
	binary.NativeEndian.PutUint64(b, node)
	binary.NativeEndian.PutUint32(b[modeAt:], fileType)
	binary.NativeEndian.PutUint32(b[linksAt:], 1)
	return b
}

func forgetRootAttributes() []byte {
	var b []byte
	for _, field := range []uint64{rootNode, math.MaxUint64, 0} { // the offset -1 leaves pages alone
		b = binary.NativeEndian.AppendUint64(b, field)
	}
	return message(0, notifyInvalidateInode, b)
}
