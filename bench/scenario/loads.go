package scenario

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"millrace/bench/rig"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/client"
	"millrace/internal/wait"
	"millrace/test/relay"
)

const (
	pageSize  = 256 << 10
	readPause = 5 * time.Millisecond
	// headStart is how long a load runs before it is measured, by when it has its full concurrency.
	headStart = 600 * time.Millisecond
)

// LoadsAndReaders shows what a load job costs readers, and readers a load job, on a link of 100 MiB/s:
// the latency of cold and warm reads and the rate of the load, alone and together, for a window each.
func LoadsAndReaders(window time.Duration) work.Row {
	const objectSize = 64 << 20
	link := relay.Link{Latency: 10 * time.Millisecond, Bandwidth: 100 << 20, Watch: "/big/"}
	loaded := rig.Big(int(float64(link.Bandwidth)*(2*window+2*headStart).Seconds()/objectSize)+2, objectSize) // it never ends
	read := rig.Dataset{Objects: []rig.Object{{Key: "cold", Size: (int64(window/readPause) + 1) * pageSize}, {Key: "warm", Size: objectSize}}}
	return work.Row{
		Name: "contention", Fixed: true, Link: link, Stored: []rig.Dataset{loaded, read}, NoMount: true,
		Systems: []system.System{system.Up{OnDisk: true, AmpleCache: true}.Named("up")},
		Work:    func(ctx context.Context, t *work.Turn) error { return (&contention{Turn: t, window: window}).run(ctx) },
	}
}

// contention is a turn of that row.
type contention struct {
	*work.Turn

	window time.Duration
	client *client.Client
}

func (c *contention) run(ctx context.Context) (err error) {
	if c.client, err = c.Client(ctx, func(cfg *client.Config) { cfg.ShortCircuit = false }); err != nil { // warm reads go through the worker
		return err
	}
	if err := cmp.Or(c.Load(ctx, "warm"), c.readBoth(ctx, "alone"), c.Run(ctx, "free", "/cold")); err != nil {
		return err
	}
	if _, err := c.client.SubmitLoad(ctx, []string{"/big"}); err != nil {
		return err
	}
	return cmp.Or(wait.For(ctx, headStart), c.loadDuring(ctx, "load alone", lasting(c.window)),
		c.loadDuring(ctx, "load beside readers", func(ctx context.Context) error { return c.readBoth(ctx, "beside a load") }))
}

func (c *contention) loadDuring(ctx context.Context, phase string, meanwhile func(context.Context) error) error {
	return c.Phase(phase).Time(ctx, func() (work.Amount, error) {
		before := c.Site.Bucket.Traffic().Watched
		err := meanwhile(ctx)
		return work.Bytes(c.Site.Bucket.Traffic().Watched - before), err
	})
}

func (c *contention) readBoth(ctx context.Context, when string) error {
	files := []string{"cold", "warm"}
	latencies := make([][]time.Duration, len(files))
	err := work.Each(ctx, len(files), len(files), func(ctx context.Context, _, i int) (err error) {
		latencies[i], err = c.read(ctx, "/"+files[i])
		return err
	})
	if err != nil {
		return err
	}
	for i, all := range latencies {
		slices.Sort(all)
		for _, p := range []int{50, 99} {
			c.Note(fmt.Sprintf("%s read %s, p%d", files[i], when, p), all[len(all)*p/100].Seconds()*1000, "ms")
		}
	}
	return nil
}

// read reads pages of a file in a random order, none twice before all were read.
func (c *contention) read(ctx context.Context, name string) (latencies []time.Duration, _ error) {
	f, err := c.client.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	buf, pages := make([]byte, pageSize), rand.Perm(int(f.Size()/pageSize))
	for until := time.Now().Add(c.window); ; {
		began := time.Now()
		if n, err := f.ReadAtContext(ctx, buf, int64(pages[len(latencies)%len(pages)])*pageSize); n < pageSize {
			return nil, err
		}
		latencies = append(latencies, time.Since(began))
		if err := wait.For(ctx, readPause); err != nil || time.Now().After(until) {
			return latencies, err
		}
	}
}
