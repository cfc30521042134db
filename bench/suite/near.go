package suite

import (
	"slices"
	"time"

	"millrace/bench/rig"
	"millrace/bench/scenario"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/size"
	"millrace/test/harness"
)

// The phases of warm reads.
const (
	sequential, randomOne, randomMany = "sequential", "random, 1 reader", "random, 8 readers"
	goEpoch, pythonEpoch              = "epoch", "epoch in Python"
	stat, openClose                   = "stat", "open and close"
)

// immutable is a layout for a training set, which nobody changes.
func immutable(name string, l system.Layout) system.System {
	l.Options = []string{"freshness=never"}
	l.Configure = func(cfg *harness.Config) error {
		cfg.Env = append(cfg.Env, "MILLRACE_CLIENT_DESCRIPTORS=16384") // the default with systemd's limit on open files
		return nil
	}
	return l.Named(name)
}

func near(s Sizes) []work.Row {
	big, pages := s.big(size.GiB), s.count(200_000, 1000)
	return slices.Concat(nearCold(s), nearWarm(s), []work.Row{scenario.Wire(big, pages), scenario.TLS(big, pages)})
}

// The bare client is at its best on two processors with these numbers of connections.
func bigClient() system.System   { return system.Client{Connections: 8}.System() }
func smallClient() system.System { return system.Client{Connections: 32}.System() }

func nearCold(s Sizes) []work.Row {
	big, small, ours := s.big(size.GiB), s.small(), immutable(oneHost, system.Layout{})
	reads := min(1000, int(big.Bytes()>>20))
	return []work.Row{
		dropping("cold-large", big, systems{bigClient(), ours}, work.InOrder(big), timesClient(0.45), score.CPU().AtMost(1.6), score.BytesFetched(big.Bytes()).AtMost(1.02)),
		dropping("cold-random", big, systems{ours}, work.Steps(work.Random(big, reads, 1, 1), work.Compare(big)), score.BytesFetched(int64(reads)*256<<10).AtMost(1)),
		dropping("cold-small", small, systems{smallClient(), ours}, work.Epoch(small), timesClient(0.55), score.Requests(score.Gets).AtMost(1), score.Requests(score.Heads).AtMost(0)),
		dropping("load-large", big, systems{bigClient(), system.Disk(), ours}, work.Load(big), timesClient(0.6).Beside(system.LocalDisk), score.ProcessCPU("worker-0").AtMost(1)),
		dropping("load-small", small, systems{smallClient(), ours}, work.Load(small), timesClient(0.7)),
	}
}

// dropping is a row on a nearby bucket that drops the kernel's caches.
func dropping(name string, d rig.Dataset, who systems, w work.Workload, want ...score.Target) work.Row {
	return work.Row{Name: name, Needs: nearby(d), DropCaches: true, Systems: who, Work: w, Targets: want}
}

func nearWarm(s Sizes) []work.Row {
	const bareFUSE, noOpen = "bare-fuse", "no-open"
	big, small := s.big(size.GiB), s.small()
	onDisk := func(more ...system.System) systems {
		return append(systems{system.Disk(), system.BareFUSE(bareFUSE, "passthrough", system.Disk()), immutable(oneHost, system.Layout{})}, more...)
	}
	inMemory := systems{system.Tmpfs(), system.BareFUSE(bareFUSE, "passthrough", system.Tmpfs()), immutable(oneHost, system.Layout{InMemory: true})}
	likeBare, cheap := score.Rate().On(oneHost).Beside(bareFUSE).AtLeast(0.95), score.CPU().On(oneHost).AtMost(95)
	likeDisk, likeTmpfs := timesDisk(0.8).On(oneHost), score.Rate().Beside(system.LocalTmpfs).AtLeast(0.55)
	return []work.Row{
		dropping("warm-large", big, onDisk(system.BareFUSE("bare-fuse-copy", "copy", system.Disk()), immutable(noPassthrough, system.Layout{Mount: "passthrough=off"})), warmLarge(big),
			timesDisk(0.95).In(sequential).On(oneHost), score.CPU().In(sequential).On(oneHost).AtMost(0.02), likeBare.In(randomOne), likeBare.In(randomMany),
			score.CPU().In(sequential).On(noPassthrough).AtMost(1.2), score.Memory().In(randomMany).On(noPassthrough).AtMost(250)),
		dropping("warm-small", small, onDisk(immutable(noOpen, system.Layout{Mount: "no_open"})), warmSmall(small),
			likeDisk.In(pythonEpoch), cheap.In(pythonEpoch), likeDisk.In(goEpoch), cheap.In(goEpoch), timesDisk(0.45).In(stat).On(oneHost),
			cheap.In(openClose), score.CPU().In(openClose).On(noOpen).AtMost(50), score.Memory().In(openClose).On(oneHost).AtMost(250)),
		dropping("memory-random", big, inMemory, work.Steps(work.Compare(big), work.Random(big, 131_072, work.Threads, 5)), likeBare),
		dropping("memory-small", small, inMemory, warmSmall(small), likeTmpfs.In(pythonEpoch), cheap.In(pythonEpoch), likeTmpfs.In(goEpoch), cheap.In(goEpoch)),
	}
}

func warmLarge(d rig.Dataset) work.Workload {
	return work.Steps(work.Warm(d), work.Untimed(work.InOrder(d)),
		work.Phase(sequential, work.Read{Set: d, Unchecked: true}.Do),
		work.Phase(randomOne, work.Random(d, 8000, 1, 1)),
		work.Phase(randomMany, work.Random(d, 32_000, work.Threads, 1)))
}

func warmSmall(d rig.Dataset) work.Workload {
	return work.Steps(work.Warm(d), work.Untimed(work.Epoch(d)),
		work.Phase(pythonEpoch, work.PythonEpoch(d)),
		work.Phase(goEpoch, work.Read{Set: d, Threads: work.Threads, Shuffled: true, Unchecked: true}.Do),
		work.Untimed(work.Walk(d)), work.Phase(stat, work.Walk(d)),
		work.Phase(openClose, work.OpenClose(d)))
}

func peers(s Sizes) []work.Row {
	big, small := s.big(size.GiB), s.small()
	return []work.Row{
		dropping("cold-large", big, withPeers(bigClient(), up()), work.InOrder(big)),
		dropping("cold-small", small, withPeers(smallClient(), up()), work.Epoch(small)),
		dropping("warm-large", big, withPeers(system.Disk(), up()), warmLarge(big)),
		dropping("warm-small", small, withPeers(system.Disk(), up()), warmSmall(small)),
	}
}

func asItComes(s Sizes) []work.Row {
	const (
		first, third, paused = "first", "third", "S3 is paused"
		pause                = 20 * time.Second
	)
	small, tiny, who := s.small(), rig.Flat("tiny", 2*s.files(), 1<<10), withPeers(system.Disk(), system.Tmpfs(), up())
	epoch, walk := work.PythonEpoch(small), work.Walk(small, tiny)
	return []work.Row{
		dropping("epochs", small, who,
			work.Steps(work.Warm(small), work.Phase(first, epoch), work.Untimed(epoch), work.Phase(third, epoch), work.Phase(openClose, work.OpenClose(small)), work.Compare(small)),
			timesDisk(0.7).In(first), score.CPU().In(first).AtMost(150), timesDisk(0.8).In(third), score.CPU().In(third).AtMost(100), score.CPU().In(openClose).AtMost(80)),
		{
			Name: "walk-after-ttl", Stored: []rig.Dataset{small, tiny}, TTL: s.ttl(), DropCaches: true, Systems: who,
			Work:    work.Steps(work.Untimed(walk), work.Expire, walk, work.Phase(paused, work.WithoutBucket(pause, walk))),
			Targets: targets{timesDisk(0.5), score.Seconds().In(paused).AtMost(pause.Seconds() / 4)},
		},
	}
}
