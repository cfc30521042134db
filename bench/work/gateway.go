package work

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"

	"millrace/bench/rig"
	"millrace/bench/system"
	"millrace/gateway/local/localtest"
)

var errNoGateway = errors.New("it has no gateway; choose a layout")

// InOrderByS3 lists a set through the S3 gateway of the reader's host, and gets one object after the other.
func InOrderByS3(d rig.Dataset) Workload {
	return func(ctx context.Context, t *Turn) error {
		if t.Gateway.S3 == "" {
			return errNoGateway
		}
		gateway, got := t.Site.Bucket.Direct, t.extents(d, false)
		gateway.URL = "http://" + t.Gateway.S3
		s3 := rig.NewBare(gateway, system.BucketName, 1, func(transport *http.Transport) {
			transport.DialContext = func(ctx context.Context, network, address string) (conn net.Conn, err error) {
				err = t.Site.OnHostOf(address, func(string) (err error) {
					conn, err = new(net.Dialer).DialContext(ctx, network, address)
					return err
				})
				return conn, err
			}
		})
		err := t.Measure(ctx, Size(d), func() error {
			_, err := s3.Walk(ctx, d.Name+"/")
			for i := 0; i < len(got) && err == nil; i++ {
				err = s3.Get(ctx, got[i].object, &got[i])
			}
			return err
		})
		return cmp.Or(err, t.sums.verify(got))
	}
}

// ReadMany is a shuffled epoch over small files by the requests of Python's read_many: four
// connections to the gateway's socket, and 64 files in each call.
func ReadMany(d rig.Dataset) Workload {
	const connections, batch = 4, 64
	return func(ctx context.Context, t *Turn) (err error) {
		if t.Gateway.Socket == "" {
			return errNoGateway
		}
		var conns [connections]*localtest.Conn
		for i := range conns {
			if conns[i], err = localtest.Dial(ctx, t.Gateway.Socket); err != nil {
				return err
			}
			t.Defer(conns[i].Close)
		}
		got := t.extents(d, true)
		batches, buffers := slices.Collect(slices.Chunk(got, batch)), make([][readSize]byte, connections)
		err = t.Measure(ctx, Size(d), func() error {
			return Each(ctx, len(batches), connections, func(_ context.Context, conn, i int) (err error) {
				for rest := batches[i]; len(rest) > 0 && err == nil; {
					rest, err = readSome(conns[conn], rest, buffers[conn][:])
				}
				return err
			})
		})
		return cmp.Or(err, t.sums.verify(got))
	}
}

// readSome makes one call, and returns the files that were not answered whole.
func readSome(conn *localtest.Conn, files []extent, buf []byte) (rest []extent, err error) {
	var items []map[string]string
	for _, f := range files {
		items = append(items, map[string]string{"path": "/" + f.object.Key})
	}
	var reply struct {
		Items []struct {
			Size  int64            `json:"size"`
			FD    *int             `json:"fd"`
			Error *localtest.Error `json:"error"`
		} `json:"items"`
	}
	answer, err := conn.Call(map[string]any{"op": "read", "items": items}, &reply)
	if err != nil {
		return nil, err
	}
	defer func() {
		for _, f := range answer.Files {
			err = errors.Join(err, f.Close())
		}
	}()
	body := bytes.NewReader(answer.Body)
	for i, item := range reply.Items {
		from := io.LimitReader(body, item.Size)
		switch {
		case item.Error != nil:
			return nil, item.Error
		case i > 0 && item.Size < files[i].n:
			return files[i:], nil
		case item.FD != nil:
			from = io.NewSectionReader(answer.Files[*item.FD], 0, item.Size)
		}
		if err := copyExactly(&files[i], from, files[i].n, buf); err != nil {
			return nil, fmt.Errorf("%s: %w", files[i].object.Key, err)
		}
	}
	return files[len(reply.Items):], nil
}
