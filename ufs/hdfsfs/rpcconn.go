package hdfsfs

import (
	"cmp"
	"encoding/binary"
	"net"
	"slices"

	"github.com/colinmarc/hdfs/v2"
	"google.golang.org/protobuf/encoding/protowire"
)

// rpcConn is a connection to a NameNode that the library talks through. Each call has a
// deadline, a connection is not used again after a failure, and requests ask for more than
// those of the library do.
type rpcConn struct {
	net.Conn
	owner   *client
	address string
}

// Write sends one message of the library, which is one whole request.
func (c *rpcConn) Write(p []byte) (int, error) {
	message := c.owner.complete(p)
	if err := c.owner.arm(c); err != nil {
		return 0, err
	}
	if _, err := c.Conn.Write(message); err != nil {
		c.owner.fail(c)
		return 0, err
	}
	return len(p), nil
}

// Read reads a piece of an answer. The library asks for one after a request
// only, whose deadline covers it.
func (c *rpcConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.owner.received.Add(int64(n))
	if err != nil {
		c.owner.fail(c)
	}
	return n, err
}

// Close is called by the library when it leaves a NameNode.
func (c *rpcConn) Close() error {
	c.owner.left(c)
	return c.Conn.Close()
}

// The methods of a NameNode that are completed.
const (
	methodInfo        = "getFileInfo"
	methodLocatedInfo = "getLocatedFileInfo"
	methodListing     = "getListing"
	methodAddBlock    = "addBlock"
	methodComplete    = "complete"
	methodCarrier     = "listXAttrs" // see carry
)

// carry sends a request of methodCarrier, which has just a path and accepts an empty
// answer, so that extras can make another one of it.
func carry(c *hdfs.Client, name string) error {
	_, err := c.ListXAttrs(name)
	return err
}

// lastBlock is the block that a writer has finished last. The library names it in one
// request only, but a NameNode that has refused that request needs it in the next one too.
type lastBlock struct{ field []byte }

// missing returns the field that a request of addBlock or complete lacks.
func (l *lastBlock) missing(method string, request []byte) []byte {
	const fieldBlock = 3 // of both
	if l == nil || method != methodAddBlock && method != methodComplete {
		return nil
	}
	if block := valueOf(request, fieldBlock); len(block) > 0 {
		l.field = bytesField(fieldBlock, block)
		return nil
	}
	return l.field
}

// withExtras returns a request that asks for what packet asks for, and for more
// besides. A listing tells where blocks are, and starts behind more.after unless
// it has a start of its own, as all its pieces but the first have: the library
// repeats a request by itself at the NameNode that takes over. Where more.located
// says so, getFileInfo becomes getLocatedFileInfo, of which request and answer
// are the same but for the locations. A request of more.method gets more.fields and
// becomes one of more.as. Any other request is returned as it is.
//
// A packet is its length and three messages, each behind its own: a header of
// the call, a header that names the method in field 1, and the request, whose
// last value of a field counts.
func withExtras(packet []byte, more extras) []byte {
	const frame = 4
	if len(packet) < frame {
		return packet
	}
	call, n1 := protowire.ConsumeBytes(packet[frame:])
	if n1 < 0 {
		return packet
	}
	header, n2 := protowire.ConsumeBytes(packet[frame+n1:])
	if n2 < 0 {
		return packet
	}
	request, n3 := protowire.ConsumeBytes(packet[frame+n1+n2:])
	if n3 < 0 || frame+n1+n2+n3 != len(packet) {
		return packet
	}
	num, typ, n := protowire.ConsumeTag(header)
	if n < 0 || num != 1 || typ != protowire.BytesType {
		return packet
	}
	method, m := protowire.ConsumeString(header[n:])
	if m < 0 {
		return packet
	}
	added := more.last.missing(method, request)
	switch {
	case method == methodInfo && more.located:
		method = methodLocatedInfo
		added = varintField(2, 1) // needBlockToken
	case method == methodListing:
		added = varintField(3, 1) // needLocation
		if more.after != "" && len(valueOf(request, fieldStartAfter)) == 0 {
			added = append(added, bytesField(fieldStartAfter, []byte(more.after))...)
		}
	case method == more.method:
		method, added = cmp.Or(more.as, method), slices.Concat(added, more.fields)
	case len(added) == 0:
		return packet
	}
	newHeader := append(bytesField(1, []byte(method)), header[n+m:]...)

	out := make([]byte, frame, len(packet)+32)
	out = protowire.AppendBytes(out, call)
	out = protowire.AppendBytes(out, newHeader)
	out = protowire.AppendVarint(out, uint64(len(request)+len(added)))
	out = append(append(out, request...), added...)
	binary.BigEndian.PutUint32(out, uint32(len(out)-frame))
	return out
}

// fieldStartAfter of a request for a listing is the name that it starts behind.
const fieldStartAfter = 2

// valueOf returns the bytes of a field of a request, or nil.
func valueOf(request []byte, field int) (found []byte) {
	_ = fields(request, func(num int, _ uint64, value []byte) error { // the library has encoded it
		if num == field {
			found = value
		}
		return nil
	})
	return found
}

func varintField(num protowire.Number, value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, num, protowire.VarintType), value)
}

func bytesField(num protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, num, protowire.BytesType), value)
}
