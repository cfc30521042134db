package localgw

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"millrace/gateway/local/localtest"
	"millrace/internal/must"
)

type object = map[string]any

type readAnswer struct {
	Items []struct {
		Size   int64            `json:"size"`
		Length int64            `json:"length"`
		FD     *int             `json:"fd"`
		Ticket string           `json:"ticket"`
		Error  *localtest.Error `json:"error"`
	} `json:"items"`
}

// BenchmarkRead reads batches of 64 cached files, by descriptors and by bytes. The
// gateway is in the benchmark's process: cpu-us/item has both sides of the socket.
func BenchmarkRead(b *testing.B) {
	const files, batch = 512, 64
	s := newSite(b, "4GiB")
	c := s.dial(b)
	for _, size := range []int64{4 << 10, 16 << 10, 100 << 10} {
		dir := fmt.Sprintf("/%d", size)
		for i := range files {
			s.write(b, fmt.Sprintf("%s/%04d", dir, i), fmt.Sprint(i), size)
		}
		settle()
		s.run(b, "load", dir)
		var listed struct{ Entries []entry }
		_, err := c.Call(object{"op": "list", "path": dir, "tickets": true}, &listed)
		must.OK(b, err)
		for _, tickets := range []bool{true, false} {
			for _, descriptors := range []bool{true, false} {
				b.Run(fmt.Sprintf("size=%d/tickets=%v/descriptors=%v", size, tickets, descriptors), func(b *testing.B) {
					var requests []object
					for at := 0; at < files; at += batch {
						var items []object
						for _, e := range listed.Entries[at : at+batch] {
							item := object{"path": e.Path}
							if tickets {
								item["ticket"] = e.Ticket
							}
							items = append(items, item)
						}
						requests = append(requests, object{"op": "read", "items": items, "descriptors": descriptors})
					}
					p := make([]byte, size)
					began, n := cpu(), 0
					for i := 0; b.Loop(); i++ {
						n += read(b, c, requests[i%len(requests)], p)
					}
					b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(n), "us/item")
					b.ReportMetric(float64((cpu()-began).Microseconds())/float64(n), "cpu-us/item")
				})
			}
		}
	}
}

func cpu() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// read reads one batch into p and returns how many items came.
func read(tb testing.TB, c *localtest.Conn, request object, p []byte) int {
	tb.Helper()
	var got readAnswer
	a, err := c.Call(request, &got)
	must.OK(tb, err)
	for _, one := range got.Items {
		switch {
		case one.Error != nil:
			tb.Fatal(one.Error)
		case one.FD != nil:
			_, err := a.Files[*one.FD].ReadAt(p, 0)
			must.OK(tb, err)
			a.Files[*one.FD].Close()
		}
	}
	return len(got.Items)
}
