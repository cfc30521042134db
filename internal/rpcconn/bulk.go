package rpcconn

import (
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Bulk is a reply that is nearly all one field of bytes, whose number is 1. On the wire it is a message
// like any other, but it is sent and received without the allocations and copies of protobuf's codec.
// A handler that returns one gives the bytes away: they are reused when they have been sent.
type Bulk interface {
	proto.Message
	Payload() *[]byte
}

const (
	payloadField = 1
	// Payloads of leastPooled to mostPooled bytes share a pool.
	leastPooled = 64 << 10
	mostPooled  = 1 << 20
	// BulkOverhead is enough for a Bulk's other fields and its framing, in bytes.
	BulkOverhead = 64
)

// payloadPool is a mem.BufferPool that does not clear its buffers, as gRPC's do.
type payloadPool struct{ free sync.Pool }

var payloads = &payloadPool{sync.Pool{New: func() any { return new([mostPooled]byte) }}} //nolint:gochecknoglobals // shared by all servers, as gRPC's pool is

func (p *payloadPool) Get(length int) *[]byte {
	if length < leastPooled || length > mostPooled {
		return new(make([]byte, length))
	}
	return new(p.free.Get().(*[mostPooled]byte)[:length]) //nolint:forcetypeassert // the pool holds nothing else
}

func (p *payloadPool) Put(b *[]byte) {
	if cap(*b) == mostPooled {
		p.free.Put((*[mostPooled]byte)((*b)[:mostPooled]))
	}
}

// NewPayload returns space for the payload of a Bulk. It may hold the bytes of an earlier one.
func NewPayload(length int64) []byte { return *payloads.Get(int(length)) }

// marshalBulk takes the payload out of m.
func marshalBulk(m Bulk) (mem.BufferSlice, error) {
	payload := *m.Payload()
	*m.Payload() = nil
	rest, err := proto.Marshal(m)
	if err != nil {
		return nil, err
	}
	head := protowire.AppendVarint(protowire.AppendTag(nil, payloadField, protowire.BytesType), uint64(len(payload)))
	return mem.BufferSlice{mem.SliceBuffer(head), mem.NewBuffer(&payload, payloads), mem.SliceBuffer(rest)}, nil
}

// Into makes the payload of a call's Bulk a part of buf, if that has BulkOverhead more bytes.
func Into(buf []byte) grpc.CallOption {
	return grpc.ForceCodecV2(intoCodec{encoding.GetCodecV2(protocodec.Name), buf})
}

type intoCodec struct {
	encoding.CodecV2

	buf []byte
}

// Unmarshal implements encoding.CodecV2.
func (c intoCodec) Unmarshal(data mem.BufferSlice, into any) error {
	m, ok := into.(Bulk)
	if !ok || data.Len() > len(c.buf) {
		return c.CodecV2.Unmarshal(data, into)
	}
	b := c.buf[:data.CopyTo(c.buf)]
	number, kind, tag := protowire.ConsumeTag(b)
	if number != payloadField || kind != protowire.BytesType {
		return proto.Unmarshal(b, m)
	}
	payload, n := protowire.ConsumeBytes(b[tag:])
	if n < 0 {
		return protowire.ParseError(n)
	}
	err := proto.Unmarshal(b[tag+n:], m)
	*m.Payload() = payload
	return err
}
