package up

import (
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/hostmem"
	"millrace/internal/size"
	"millrace/tier"
)

// The default is a quarter of the memory at most, and stays what it was at the
// first start.
func TestDefaultMemory(t *testing.T) {
	have, err := hostmem.Read()
	if err != nil {
		t.Fatal(err)
	}
	quarter := size.Bytes(have.Total / 4)
	if got, err := hostShare(0); err != nil || got > quarter {
		t.Errorf("%v, %v of %+v", got, err, have)
	}
	for first, want := range map[size.Bytes]size.Bytes{5 * size.MiB: 5 * size.MiB, quarter + 1: quarter} {
		if got, err := hostShare(first); err != nil || got != want {
			t.Errorf("after %v at first: %v, %v, want %v", first, got, err, want)
		}
	}
}

// What nobody said the size of has at the next start the size of the first.
func TestSizesAreKept(t *testing.T) {
	first := &Plan{DataDir: t.TempDir()}
	if err := first.planStorage(); err != nil {
		t.Fatal(err)
	}
	if first.binding.Cache != first.Caches[0].Capacity || first.binding.Memory != first.Memory || first.MemoryGiven {
		t.Errorf("kept is %+v of %+v and %+v", first.binding, first.Caches, first.Memory)
	}
	known := binding{URI: "s3://b", Cache: 1 << 60, Memory: 5 * size.MiB}
	for _, c := range []struct {
		name  string
		plan  Plan
		tiers []tier.Config
		want  size.Bytes // memory
	}{
		{"nothing is said", Plan{}, nil, 5 * size.MiB},
		{"no memory is asked for", Plan{MemoryGiven: true}, nil, 0},
		{"a directory in memory", Plan{}, []tier.Config{{Dir: "/r", Medium: tier.Memory}}, 0},
	} {
		p := c.plan
		p.DataDir, p.Caches, p.previous = first.DataDir, c.tiers, &known
		if err := p.planStorage(); err != nil {
			t.Fatal(err)
		}
		if c.tiers == nil && p.Caches[0].Capacity != 1<<60 {
			t.Errorf("%s: the cache is %+v", c.name, p.Caches[0])
		}
		if p.Memory != c.want || !reflect.DeepEqual(p.binding, known) {
			t.Errorf("%s: memory %+v, kept %+v", c.name, p.Memory, p.binding)
		}
	}
}

// TestLayoutIsKept: the addresses of the first start stay, and workers may be
// added.
func TestLayoutIsKept(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	master := map[string]string{"grpc": "127.0.0.1:7760", "raft": "127.0.0.1:0"}
	worker := map[string]string{"grpc": "127.0.0.1:7770"}
	p := &Plan{DataDir: dir, MasterListen: master, WorkerListen: worker, Masters: 3, Workers: 1}
	if err := p.planInstances(); err != nil {
		t.Fatal(err)
	}
	p.Layout.Instances[0].Addresses["raft"] = "127.0.0.1:1234" // as the system chose
	if err := p.Layout.Write(dir); err != nil {
		t.Fatal(err)
	}
	again := &Plan{DataDir: dir, MasterListen: master, WorkerListen: worker, Workers: 2}
	if err := again.planInstances(); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(p.Layout.Instances, again.Layout.Instances[:4]); d != "" || len(again.Layout.Instances) != 5 {
		t.Errorf("%d instances (-want +got)\n%s", len(again.Layout.Instances), d)
	}
	master["grpc"] = "127.0.0.1:9999"
	if err := (&Plan{DataDir: dir, MasterListen: master, WorkerListen: worker}).planInstances(); err == nil || !strings.Contains(err.Error(), "it has listened there since its first start") {
		t.Error(err)
	}
}
