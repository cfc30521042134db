package rpcconn

import (
	"bytes"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"millrace/internal/security"
)

type bulk struct{ *wrapperspb.BytesValue }

func (b bulk) Payload() *[]byte { return &b.Value }

// Calls run at once, so that a buffer which is reused too early shows as the bytes of another.
func TestBulkRepliesArriveWhole(t *testing.T) {
	const otherField = "\x10\x07"
	payloadOf := func(length uint64) []byte { return bytes.Repeat([]byte{byte(length)}, int(length)) }
	cc, err := Dial(answering(t, func(_ any, s grpc.ServerStream) error {
		r := new(wrapperspb.UInt64Value)
		if err := s.RecvMsg(r); err != nil {
			return err
		}
		data := NewPayload(int64(r.GetValue()))
		copy(data, payloadOf(r.GetValue()))
		reply := bulk{wrapperspb.Bytes(data)}
		reply.ProtoReflect().SetUnknown([]byte(otherField))
		return s.SendMsg(reply)
	}), security.Transport{})
	if err != nil {
		t.Fatal(err)
	}
	defer cc.Close()
	var calls sync.WaitGroup
	defer calls.Wait()
	for _, length := range []uint64{0, 1, leastPooled - 1, leastPooled + 2, 300_003, 300_004, mostPooled, mostPooled + 5} {
		for _, space := range []uint64{0, length / 2, length + BulkOverhead} {
			calls.Go(func() {
				buf := make([]byte, space)
				var options []grpc.CallOption
				if space > 0 {
					options = append(options, Into(buf))
				}
				reply := bulk{new(wrapperspb.BytesValue)}
				err := cc.Invoke(t.Context(), "/any/Call", wrapperspb.UInt64(length), reply, options...)
				if err != nil || !bytes.Equal(reply.GetValue(), payloadOf(length)) || string(reply.ProtoReflect().GetUnknown()) != otherField {
					t.Errorf("%d bytes into %d: got %d, %v", length, space, len(reply.GetValue()), err)
				}
				if clear(buf); length > 1 && space > length && !bytes.Equal(reply.GetValue(), buf[:length]) {
					t.Errorf("%d bytes do not lie in the caller's %d", length, space)
				}
			})
		}
	}
}
