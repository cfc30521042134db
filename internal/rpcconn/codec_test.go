package rpcconn

import (
	"bytes"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"millrace/internal/security"
	"millrace/internal/testmode"
)

// repeated encodes a field n times.
func repeated(field protowire.Number, content []byte, n int) []byte {
	return bytes.Repeat(protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), content), n)
}

// A request is decoded before any interceptor can refuse its caller.
func TestRequestsAreCountedBeforeTheyAreDecoded(t *testing.T) {
	cc, err := Dial(answering(t, func(_ any, s grpc.ServerStream) error {
		if err := s.RecvMsg(new(descriptorpb.FileDescriptorProto)); err != nil {
			return err
		}
		return s.SendMsg(new(emptypb.Empty))
	}), security.Transport{})
	if err != nil {
		t.Fatal(err)
	}
	defer cc.Close()
	send := func(wire []byte) error {
		request := new(emptypb.Empty)
		request.ProtoReflect().SetUnknown(wire)
		return cc.Invoke(t.Context(), "/any/Call", request, new(emptypb.Empty))
	}
	const name, texts, messages, innerMessages, numbers, many = 1, 3, 4, 2, 10, 1<<20 + 1
	for what, wire := range map[string][]byte{
		"strings":         repeated(texts, nil, many),
		"messages":        repeated(messages, nil, many/2),
		"nested messages": repeated(messages, repeated(innerMessages, nil, 1000), 1000),
		"packed numbers":  repeated(numbers, make([]byte, many), 1),
	} {
		testmode.AllocatesAtMost(t, what, 64<<20, func() {
			if send(wire) == nil {
				t.Errorf("%s: accepted", what)
			}
		})
	}
	if err := send(append(repeated(messages, nil, 1000), repeated(name, make([]byte, 2*many), 1)...)); err != nil {
		t.Errorf("a large request with few values: %v", err)
	}
}

// FuzzTally: a request that can be decoded is not refused, and has no more than was counted.
func FuzzTally(f *testing.F) {
	f.Add(append(repeated(4, repeated(2, nil, 3), 2), repeated(10, []byte{1, 2, 3}, 2)...))
	f.Add(append(repeated(3, []byte("x"), 2), 0x50, 1, 0x20, 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		m := new(descriptorpb.FileDescriptorProto)
		var counted, built tally
		err := counted.add(b, m.ProtoReflect().Descriptor())
		if len(b) > maxMessages || proto.Unmarshal(b, m) != nil {
			return
		}
		var walk func(protoreflect.Message)
		walk = func(m protoreflect.Message) {
			for field, v := range m.Range {
				switch {
				case field.IsList() && field.Message() != nil:
					for i := range v.List().Len() {
						built.messages++
						walk(v.List().Get(i).Message())
					}
				case field.IsList():
					built.values += v.List().Len()
				case field.Message() != nil:
					built.messages++
					walk(v.Message())
				}
			}
		}
		walk(m.ProtoReflect())
		if err != nil || built.messages > counted.messages || built.values > counted.values {
			t.Errorf("counted %+v, %v; built %+v", counted, err, built)
		}
	})
}
