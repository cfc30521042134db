package suite

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/size"
	"millrace/internal/testenv"
)

// The layouts.
const (
	oneHost       = "one-host"       // the reader shares a host with the only worker
	noPassthrough = "no-passthrough" // the same, with a mount that copies
	fourHosts     = "four-hosts"     // four workers, one of them on the reader's host
	noWorker      = "no-worker"      // four workers, none of them there
	smallCaches   = "small-caches"   // four-hosts, with data of three times a host's cache

	withTLS = "-tls" // after the name of a system that is otherwise the same
)

func layouts() systems {
	return systems{
		system.Layout{}.Named(oneHost),
		system.Layout{Mount: "passthrough=off"}.Named(noPassthrough),
		system.Layout{Workers: 4}.Named(fourHosts),
		system.Layout{Workers: 4, Apart: true}.Named(noWorker),
		system.Layout{Workers: 4, CacheShare: 1.0 / 3}.Named(smallCaches),
	}
}

func fourHostsTLS() system.System {
	return system.Layout{Workers: 4, TLS: true}.Named(fourHosts + withTLS)
}

// fourOwners is for one file that fits on each host, but is above whole_file_limit.
func fourOwners() system.System { return system.Layout{Workers: 4, CacheShare: 4}.Named("four-owners") }

func layout(name string) system.System { return layouts()[slices.Index(Names(layouts()), name)] }

// released is a layout as a baseline, so that a gain for one host does not raise the targets of several.
func released(name string) system.System { return layout(name).Released(testenv.ThirdRelease) }

func cluster(s Sizes) []work.Row { return slices.Concat(clusterCold(s), clusterCached(s), expiry(s)) }

func clusterCold(s Sizes) []work.Row {
	big, model := s.big(size.GiB), rig.Big(1, s.bytes(size.GiB)/4)
	files, photos, shuffled := rig.Flat("files", s.files()/10, smallSize), rig.Flat("photos", s.files()/20, 600<<10), rig.Small(s.files()/2, smallSize)
	baseline := released(oneHost)
	all := append(layouts(), baseline)
	byGateway, byEight := distant(files), distant(model)
	byGateway.Gateway, byGateway.NoMount, byEight.Readers = true, true, 8
	once := func(d rig.Dataset) score.Target { return score.BytesFetched(d.Bytes()).AtMost(1.02) } // with headers and listings
	cheap := score.CPU().On(fourHosts).Beside(baseline.Name).AtMost(1.8)
	inOrder := score.Rate().BesideKey(score.Key{Row: "in-order", System: baseline.Name}).AtLeast(0.7)
	return []work.Row{
		{Name: "in-order", Needs: distant(files), Systems: all, Work: work.InOrder(files), Targets: targets{inOrder, once(files)}},
		{Name: "in-order-s3", Needs: byGateway, Systems: systems{layout(oneHost), layout(fourHosts), layout(noWorker)}, Work: work.InOrderByS3(files), Targets: targets{inOrder}},
		{
			Name: "photos", Needs: distant(photos), Systems: layouts(), Work: work.InOrder(photos),
			Targets: targets{score.Rate().BesideKey(score.Key{Row: "cat", System: baseline.Name}).AtLeast(0.6)},
		},
		{Name: "cat", Needs: distant(big), Systems: append(systems{farClient(), fourOwners()}, all...), Work: work.InOrder(big), Targets: targets{cheap, timesClient(0.8).On(oneHost), once(big)}},
		{Name: "epoch", Needs: distant(shuffled), Systems: all, Work: work.Epoch(shuffled), Targets: targets{cheap, once(shuffled)}},
		{
			Name: "model", Needs: byEight, Systems: systems{system.Layout{Workers: 8}.Named("eight-hosts")}, Work: work.InOrder(model),
			Targets: targets{score.BytesSent(model.Bytes()).AtMost(3), once(model)},
		},
	}
}

func clusterCached(s Sizes) []work.Row {
	const first, fifth = "first", "fifth"
	big, small, baseline := s.big(size.GiB), s.small(), released(noPassthrough)
	all := append(layouts(), baseline, released(oneHost), system.Disk())
	// The reads in between make the copies.
	fiveTimes := func(d rig.Dataset, read work.Workload) work.Workload {
		untimed := slices.Repeat([]work.Workload{work.DropCaches, work.Untimed(read)}, 3)
		return work.Steps(work.Warm(d), work.Phase(first, read), work.Steps(untimed...), work.Phase(fifth, read))
	}
	// The few blocks of one file are spread too unevenly to fit into small caches.
	forLarge := slices.Clone(all)
	forLarge[slices.Index(Names(all), smallCaches)] = fourOwners()
	remote := score.CPU().In(fifth).Beside(baseline.Name)
	byGateway := distant(small)
	byGateway.Gateway, byGateway.NoMount = true, true
	return []work.Row{
		{
			Name: "cached-files", Needs: distant(small), DropCaches: true, Systems: all, Work: fiveTimes(small, work.Epoch(small)),
			Targets: targets{remote.On(noWorker).AtMost(1.5), remote.On(smallCaches).AtMost(1.4), score.BytesWritten(small.Bytes()).In(fifth).On(smallCaches).AtMost(0.02)},
		},
		{Name: "cached-large", Needs: distant(big), DropCaches: true, Systems: forLarge, Work: fiveTimes(big, work.InOrder(big)), Targets: targets{remote.On(noWorker).AtMost(1.4)}},
		{
			Name: "read-many", Needs: byGateway, DropCaches: true, Systems: systems{layout(oneHost), layout(noWorker)}, Work: fiveTimes(small, work.ReadMany(small)),
			Targets: targets{score.CPU().In(fifth).On(noWorker).BesideKey(score.Key{Row: "cached-files"}).AtMost(0.5)},
		},
	}
}

// expiry counts the requests of an epoch over cached files whose metadata has expired: in one huge
// directory, and in many tiny ones.
func expiry(s Sizes) (rows []work.Row) {
	n := 10 * s.files()
	hashed := func(i int) string {
		sum := sha256.Sum256([]byte(strconv.Itoa(i)))
		return fmt.Sprintf("%x/%x/%x.jpg", sum[:1], sum[1:2], sum[:8])
	}
	requests := score.Worst("requests in a ttl", "for 200 files", func(epoch score.Sample) float64 {
		return 200 * float64(epoch.Requests()) / epoch.Amount / max(epoch.Seconds/s.ttl().Seconds(), 1)
	})
	for _, d := range []rig.Dataset{rig.Flat("flat", n, 1<<10), rig.Numbered("hashed", n, 1<<10, hashed)} {
		rows = append(rows, work.Row{
			Name: "ttl-" + d.Name, Server: system.Generated, Stored: []rig.Dataset{d}, TTL: s.ttl(), Systems: systems{layout(oneHost)},
			Work: work.Steps(work.Warm(d), work.Expire, work.Epoch(d)), Targets: targets{requests.AtMost(1)},
		})
	}
	return rows
}
