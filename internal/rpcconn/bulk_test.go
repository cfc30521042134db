package rpcconn

import (
	"bytes"
	"sync"
	"testing"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/security"
)

// Calls run at once, so that a buffer which is reused too early shows as the bytes of another.
func TestBulkRepliesArriveWhole(t *testing.T) {
	payloadOf := func(length uint64) []byte { return bytes.Repeat([]byte{byte(length)}, int(length)) }
	cc, err := Dial(answering(t, func(_ any, s grpc.ServerStream) error {
		r := new(api.ReadExtentsRequest)
		if err := s.RecvMsg(r); err != nil {
			return err
		}
		data := NewPayload(int64(r.GetReplica()))
		copy(data, payloadOf(r.GetReplica()))
		return s.SendMsg(&api.ReadExtentsReply{Data: data, Checksum: uint32(len(data))})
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
				reply, err := api.NewReplicaServiceClient(cc).ReadExtents(t.Context(), &api.ReadExtentsRequest{Replica: length}, options...)
				if err != nil || !bytes.Equal(reply.GetData(), payloadOf(length)) || reply.GetChecksum() != uint32(length) {
					t.Errorf("%d bytes into %d: got %d, checksum %d, %v", length, space, len(reply.GetData()), reply.GetChecksum(), err)
				}
				if clear(buf); length > 1 && space > length && !bytes.Equal(reply.GetData(), buf[:length]) {
					t.Errorf("%d bytes do not lie in the caller's %d", length, space)
				}
			})
		}
	}
}
