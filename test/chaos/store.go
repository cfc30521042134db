package main

import (
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"millrace/internal/testenv"
	"millrace/test/relay"
	"millrace/test/trial"
)

// store is an under-store. Its trouble is odd while it is in any, and rises
// with each change.
type store struct{ trouble atomic.Int64 }

func (s *store) inTrouble() bool { return s.trouble.Load()%2 == 1 }

// troubleStore lets the S3 server fail, or the way there. It begins with an outage of each
// kind, so that short runs have them too. From then on answers to changes are cut all the time.
func (w *world) troubleStore(ctx context.Context, rng *rand.Rand) error {
	ways := []struct {
		what string
		link relay.Link
	}{
		{"slow", relay.Link{Latency: 40 * time.Millisecond, Rate: 3 << 20}},
		{"held up", relay.Link{Fault: relay.Hold}},
		{"cut", relay.Link{Fault: relay.Cut}},
		{"a black hole", relay.Link{Fault: relay.BlackHole}},
	}
	repair := func() { w.link.Set(relay.Link{}) }
	outages := []fault{
		w.outage("connections are reset", func() { w.link.Set(relay.Link{Fault: relay.Cut}) }, repair),
		w.outage("503 to every request", func() { w.proxy.Inject(unavailable) }, func() { w.proxy.Inject(nil) }),
	}
	faults := slices.Concat(outages, w.wrongAnswers(rng))
	for _, way := range ways {
		faults = append(faults, w.failS3("the way to S3: "+way.what, time.Second, 5*time.Second, func() { w.link.Set(way.link) }, repair))
	}
	if w.hdfs != nil {
		faults = append(faults, w.killDataNode, w.killNameNode)
	}
	for _, f := range outages {
		if err := w.troubleOnce(ctx, rng, f); err != nil {
			return err
		}
	}
	w.cutting.Store(true)
	defer w.cutting.Store(false)
	return w.trouble(ctx, rng, faults)
}

// wrongAnswers returns a fault for each way in which S3 fails a share of the requests.
func (w *world) wrongAnswers(rng *rand.Rand) (faults []fault) {
	for _, a := range trial.Answers() {
		share := 1 + rng.IntN(3) // one in so many requests
		faults = append(faults, w.failS3("S3: "+a.What, time.Second, 5*time.Second, func() { a.Inject(w.proxy, share) }, func() { w.proxy.Inject(nil) }))
	}
	return faults
}

// beforeServer is the hook of the last proxy.
func (w *world) beforeServer(r *http.Request, kind string) testenv.Fault {
	if name := changeName(r); name == "PutObject" || name == "CopyObject" {
		w.markers.arrives(context.WithoutCancel(r.Context()), strings.TrimPrefix(r.URL.Path, "/"+bucket))
	}
	if !w.cutting.Load() {
		return testenv.Fault{}
	}
	return w.cutter.decide(r, kind)
}

func unavailable(*http.Request, string) testenv.Fault {
	return testenv.Fault{Status: http.StatusServiceUnavailable, Code: "ServiceUnavailable"}
}

// failS3 is a fault of S3 that lasts between least and most.
func (w *world) failS3(what string, least, most time.Duration, begin, end func()) fault {
	return func(ctx context.Context, rng *rand.Rand) error {
		w.log.Happen(what)
		w.s3Store.trouble.Add(1)
		begin()
		trial.Sleep(ctx, trial.Between(rng, least, most))
		end()
		w.s3Store.trouble.Add(1)
		return nil
	}
}

// outage is a fault during which S3 serves nobody, for longer than one request is retried.
func (w *world) outage(how string, begin, end func()) fault {
	f := w.failS3("S3 is away: "+how, 5*time.Second, 20*time.Second, begin, end)
	return func(ctx context.Context, rng *rand.Rand) error {
		w.outages.Add(1)
		defer w.outages.Add(1)
		defer w.log.Say("S3 is back")
		return f(ctx, rng)
	}
}
