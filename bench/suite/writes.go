package suite

import (
	"cmp"
	"strconv"
	"time"

	"millrace/bench/rig"
	"millrace/bench/scenario"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/size"
)

const juiceFS = "juicefs"

func through(s Sizes) []work.Row {
	const firstRead = "first read"
	who := withPeers(system.Client{Connections: work.Threads}.System(), system.Disk(), system.Up{OnDisk: true, AmpleCache: true}.Named("up"))
	fastest := score.Rate().Beside(score.FastestPeer).AtLeast(1)
	row := func(d rig.Dataset, want ...score.Target) work.Row {
		read := work.Read{Set: d, Threads: work.Threads, Shuffled: true, Unchecked: true}
		return work.Row{
			Name: d.Name, Writes: d.Bytes(), DropCaches: true, Systems: who,
			Work:    work.Steps(work.WriteThrough(d), work.Phase(firstRead, read.Do), work.Compare(d)),
			Targets: append(want, fastest, timesDisk(0.8).In(firstRead), fastest.In(firstRead), score.Requests(score.Gets).In(firstRead).AtMost(0)),
		}
	}
	return []work.Row{
		row(s.big(4*size.GiB), timesClient(0.8), score.CPU().AtMost(2)),
		row(s.small(), timesClient(0.6), score.Requests(score.Puts).AtMost(1), score.CPU().AtMost(190)), // 2 s/GiB too
	}
}

func back(s Sizes) []work.Row {
	const ours, peer, inNew, inOld = "write-back", "juicefs-writeback", "in a new directory", "in a directory of the bucket"
	big, small, serial := s.big(2*size.GiB), s.small(), s.count(3000, 20)
	who := systems{
		system.Up{OnDisk: true, WriteBack: true}.Named(ours), system.Up{OnDisk: true, Copies: 1}.Named("native"),
		system.JuiceFS(peer, "--writeback"), system.JuiceFS(juiceFS), system.GeeseFS(),
	}
	// With --writeback nothing is durable at a close or an fsync, and with geesefs only at an fsync.
	rate := score.Rate().On(ours)
	synced := rate.Beside("geesefs").AtLeast(1)
	row := func(name string, w work.Workload, want ...score.Target) work.Row {
		return work.Row{
			Name: name, Link: system.Far(), Writes: big.Bytes(), Systems: who, Work: w,
			Targets: append(want, rate.Beside("native").AtLeast(0.9), rate.Beside(juiceFS).AtLeast(1)),
		}
	}
	flushed := func(d rig.Dataset, server system.Server, want ...score.Target) work.Row {
		r := row(d.Name, work.WriteBack(d), want...)
		r.Server, r.Systems = server, append(systems{farClient()}, who...)
		return r
	}
	temporary := func(dir, phase string) work.Workload {
		return work.Temporary(rig.Flat(dir, s.count(200, 2), smallSize), phase)
	}
	rows := []work.Row{
		flushed(big, system.MinIO, timesClient(0.8).In(work.Flushed), synced),
		flushed(small, system.Versity, timesClient(0.6).In(work.Flushed), score.Requests(score.Puts).In(work.Flushed).AtMost(1), rate.Beside(peer).AtLeast(1.5)),
		row("append", work.ShorterForPeers(settled(s, work.Append(serial)), work.Append(serial/10)), synced),
	}
	for _, w := range smallFiles(s) { // without the peers that wait for the bucket
		rows = append(rows, work.Row{
			Name: w.name, Link: system.Far(), Writes: big.Bytes(), Systems: who[:3], Work: w.work,
			Targets: targets{rate.Beside("native").AtLeast(0.9), rate.Beside(peer).AtLeast(w.oneCopy)},
		})
	}
	return append(rows,
		work.Row{
			Name: "temporary", Systems: who[:1], Work: work.Steps(temporary("new", inNew), temporary("old", inOld)),
			Link: system.Far(), Writes: small.Bytes(), Stored: []rig.Dataset{rig.Numbered("old", 1, 1, strconv.Itoa)},
			Targets: targets{score.Highest().In(inNew).AtMost(0), score.Highest().In(inOld).AtMost(0)},
		},
		scenario.Pending(cmp.Or(s.Pending, s.count(1_000_000, 1)), s.duration(time.Second)),
	)
}

// smallWork is a workload with its targets, as multiples of JuiceFS's rate.
type smallWork struct {
	name                 string
	work                 work.Workload
	oneCopy, threeCopies float64
}

// smallFiles returns what native paths and write-back have in common. No step waits for the uploads of the one before it.
func smallFiles(s Sizes) []smallWork {
	tiny, tree, own := rig.Small(s.count(3000, 2), 4<<10), rig.SourceTree(s.count(2000, 2)), work.OwnDirectories(s.count(16_000, 1), 0)
	return []smallWork{
		{"tiny", settled(s, work.Write(tiny, 1)), 1.5, 0.6},
		{"read-back", afterWriting(tiny, work.Steps(work.InOrder(tiny), work.Compare(tiny))), 1, 0.5},
		{"untar", settled(s, work.Untar(tree)), 1.5, 0.6},
		{"create", settled(s, work.Create(own)), 1, 0.5},
		{"rename", settled(s, afterWriting(own, work.Rename(own))), 1, 0.5},
		{"unlink", settled(s, afterWriting(own, work.Unlink(own))), 1, 0.5},
		{"import-pandas", work.ImportPandas(s.count(10, 1)), 1.2, 1.2},
		{"git-status", work.GitStatus(tree, s.count(20, 1)), 1.2, 1.2},
	}
}

func settled(s Sizes, w work.Workload) work.Workload {
	return work.Steps(work.Settle(min(s.duration(10*time.Second), 2500*time.Millisecond)), w)
}

func afterWriting(d rig.Dataset, w work.Workload) work.Workload {
	return work.Steps(work.Place(d), w)
}

func native(s Sizes) []work.Row {
	const (
		oneCopy, threeCopies = "one-copy", "three-copies"
		passthroughSize      = 64 << 20 // from which a file is passed through, however new it is
	)
	big, serial := s.big(2*size.GiB), s.count(3000, 2)
	cached := rig.Big(1, max(big.Bytes(), passthroughSize))
	who := systems{system.Up{OnDisk: true, Copies: 1}.Named(oneCopy), system.Up{OnDisk: true, Copies: 3}.Named(threeCopies), system.Disk(), system.JuiceFS(juiceFS)}
	row := func(name string, w work.Workload, want ...score.Target) work.Row {
		return work.Row{Name: name, Writes: big.Bytes(), Systems: who, Work: w, Targets: want}
	}
	firstRead := work.Steps(work.Untimed(work.WriteThrough(cached)), work.Warm(cached), work.DropCaches, work.Read{Set: cached, Unchecked: true}.Do, work.Compare(cached))
	timesJuiceFS := func(one, three float64) targets {
		return targets{score.Rate().On(oneCopy).Beside(juiceFS).AtLeast(one), score.Rate().On(threeCopies).Beside(juiceFS).AtLeast(three)}
	}
	rows := []work.Row{
		row("big", work.Write(big, 1), timesDisk(0.8).On(oneCopy), score.CPU().On(oneCopy).AtMost(1.5), timesDisk(0.25).On(threeCopies)),
		row("small", work.Write(s.small(), work.Threads), timesJuiceFS(1.5, 0.5)...),
	}
	for _, w := range smallFiles(s) {
		rows = append(rows, row(w.name, w.work, timesJuiceFS(w.oneCopy, w.threeCopies)...))
	}
	return append(rows,
		row("append", settled(s, work.Append(serial)), timesJuiceFS(2, 1)...),
		row("lock", work.Lock(serial)),
		row("read", firstRead, timesDisk(0.95), score.CPU().AtMost(0.02)),
		scenario.Repair(s.bytes(size.GiB)),
		scenario.Snapshot(s.count(100_000, 100), s.duration(4*time.Second)),
		scenario.Erasure(s.bytes(size.GiB)),
		scenario.Inodes(s.count(100_000, 1000), cmp.Or(s.Inodes, s.count(10_000_000, 1)), s.duration(20*time.Second)),
	)
}
