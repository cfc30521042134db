package launch

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/gateway/judge"
	"millrace/internal/config"
	"millrace/internal/size"
	"millrace/launch/internal/up"
	"millrace/tier"
)

func TestInstanceEnvironment(t *testing.T) {
	t.Parallel()
	own := []string{"HOME=/h", "MILLRACE_WORKER_LISTEN=h:1", "MILLRACE_CONFIG=f", "MILLRACEX=1"}
	if got := (Limits{}).environ(own, 0); !slices.Equal(got, []string{"HOME=/h", "MILLRACEX=1"}) {
		t.Error(got)
	}
	got := Limits{Memory: 1000, CPUs: 1.5}.environ(own, 400)
	if want := []string{"HOME=/h", "MILLRACEX=1", "GOMEMLIMIT=540", "GOMAXPROCS=2"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// TestInstanceConfiguration: what an instance reads is what `up` decided, with
// the shares of several workers and the ports of the instance.
func TestInstanceConfiguration(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := DefaultSettings()
	s.Worker.Tiers = []tier.Config{tier.DefaultConfig(), tier.DefaultConfig()}
	s.Worker.Tiers[0].Dir, s.Worker.Tiers[0].Capacity = filepath.Join(dir, "c0"), 9*size.GiB
	s.Worker.Tiers[1].Dir, s.Worker.Tiers[1].Capacity = filepath.Join(dir, "c1"), 3*size.GiB
	s.Worker.Memory = 3 * size.GiB
	p, err := up.NewPlan((&Plan{DataDir: dir, Caches: s.Worker.Tiers, MemoryGiven: true, Masters: 3, Workers: 3}).request(s))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dir, "worker-2"), 0o700); err != nil {
		t.Fatal(err)
	}
	file, err := configureInstance(*s, p, p.Layout.Of(roleWorker)[2])
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	got, _, err := Load(config.Sources{Prefix: envPrefix, Data: text, File: file, Elements: Elements()})
	if err != nil {
		t.Fatal(err)
	}
	want := *s
	want.Cluster.Instance, want.Cluster.Masters = "worker-2", []string{"127.0.0.1:7760", "127.0.0.1:7860", "127.0.0.1:7960"}
	want.Worker.DataDir, want.Worker.Memory = filepath.Join(dir, "worker-2"), size.GiB
	want.Worker.Listen, want.Worker.DataListen, want.Worker.HTTPListen = "127.0.0.1:7970", "127.0.0.1:7971", "127.0.0.1:7972"
	want.Worker.FailureDomain = "worker-2"
	want.Worker.Tiers = slices.Clone(s.Worker.Tiers)
	want.Worker.Tiers[0].Dir, want.Worker.Tiers[0].Capacity = filepath.Join(dir, "c0", "worker-2"), 3*size.GiB
	want.Worker.Tiers[1].Dir, want.Worker.Tiers[1].Capacity = filepath.Join(dir, "c1", "worker-2"), size.GiB
	want.atHome()
	if d := cmp.Diff(&want, got, cmp.AllowUnexported(judge.Judge{})); d != "" {
		t.Errorf("(-want +got)\n%s", d)
	}
}
