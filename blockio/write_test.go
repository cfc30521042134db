package blockio

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"millrace/block"
	"millrace/internal/errs"
)

// mirror answers a write with its data and then its head, and refuses one without a head.
type mirror struct{ Handler }

func (mirror) Write(_ context.Context, _ Guest, head, data []byte) ([]byte, error) {
	if len(head) == 0 {
		return nil, errs.ReadOnly
	}
	return slices.Concat(data, head), nil
}

// More writes pass than the server has buffers, between reads on the same connection.
func TestWrites(t *testing.T) {
	data := pattern(MaxWriteData)
	for _, network := range []string{"tcp", "unix", "tls", "trusted"} {
		c := startServer(t, network, DefaultServerConfig(), mirror{oneFile(&testFile{data: data})}).dial(t)
		h := mustOpen(t, c, "f", len(data))
		var g sync.WaitGroup
		for who := range 8 {
			g.Go(func() {
				room := make([]byte, maxWritePayload)
				for i := range maxWrites / 4 {
					head, body := data[who:][:max(MaxWriteHead>>i, 1)], data[:MaxWriteData>>i]
					if got, err := c.Write(t.Context(), head, body, room); err != nil || !bytes.Equal(got, slices.Concat(body, head)) {
						t.Errorf("%s: %d bytes, %v", network, len(got), err)
					}
					if _, err := c.Write(t.Context(), nil, body, room); !errors.Is(err, errs.ReadOnly) {
						t.Errorf("%s: a refusal: %v", network, err)
					}
					if _, err := c.ReadAt(t.Context(), h, room[:100], 0, ReadOptions{}); err != nil || !bytes.Equal(room[:100], data[:100]) {
						t.Errorf("%s: a read: %v", network, err)
					}
				}
			})
		}
		g.Wait()
	}
}

// While data is on its way, others wait or pass, and leave the connection alone.
func TestWriteBesideASlowOne(t *testing.T) {
	c := startServer(t, "tcp", DefaultServerConfig(), mirror{oneFile(&testFile{})}).dial(t)
	head, room := []byte("h"), make([]byte, 2)
	c.writing <- struct{}{}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if _, err := c.Write(ctx, head, head, room); !errors.Is(err, errs.Timeout) {
		t.Errorf("one with data: %v", err)
	}
	if _, err := c.Write(t.Context(), head, nil, room); err != nil {
		t.Errorf("one without data: %v", err)
	}
	<-c.writing
	if _, err := c.Write(t.Context(), head, head, room); err != nil {
		t.Errorf("one afterwards: %v", err)
	}
}

func FuzzParseWrite(f *testing.F) {
	prefix := binary.LittleEndian.AppendUint32([]byte{1, 0, 0, 0}, block.Checksum([]byte("abc")))
	for _, rest := range []string{"abc", "abd", ""} {
		f.Add(slices.Concat(prefix, []byte(rest)))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		head, data, err := parseWrite(b, true)
		if err == nil && block.Checksum(slices.Concat(head, data)) != binary.LittleEndian.Uint32(b[4:]) {
			t.Errorf("%x was taken", b)
		}
	})
}
