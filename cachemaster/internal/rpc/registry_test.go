package rpc

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/cachemaster/blockmap"
)

// FuzzBlockReport: a report that is taken makes no more locations than it
// names, and none more when it comes again.
func FuzzBlockReport(f *testing.F) {
	for _, r := range []*api.ReportBlocksRequest{
		{WorkerId: "w", StartEpoch: 1, Sequence: 1, FullFirst: true, FullLast: true, Cached: []uint64{2, 5}, Gone: []uint64{4}},
		{WorkerId: "w", FullFirst: true, Cached: []uint64{1}}, // a sequence begins with 1
		{WorkerId: "w", Sequence: 1 << 63, Cached: []uint64{7, 7, 1}},
	} {
		b, err := proto.Marshal(r)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var r api.ReportBlocksRequest
		if proto.Unmarshal(b, &r) != nil {
			return
		}
		report := reportOf(&r)
		m := blockmap.New(time.Now)
		m.Apply("w", report)
		n := m.Len()
		if n > len(r.GetCached()) {
			t.Errorf("%d locations of %d blocks", n, len(r.GetCached()))
		}
		if m.Apply("w", report); m.Len() != n {
			t.Errorf("%d locations, %d when the report came again", n, m.Len())
		}
	})
}
