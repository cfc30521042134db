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
			Name: d.Name, Needs: system.Needs{Writes: d.Bytes()}, DropCaches: true, Systems: who,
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
	const ours, inNew, inOld = "write-back", "in a new directory", "in a directory of the bucket"
	big, small, serial, own := s.big(2*size.GiB), s.small(), s.count(3000, 20), work.OwnDirectories(s.count(16_000, 1), 0)
	who := systems{
		system.Up{OnDisk: true, WriteBack: true}.Named(ours), system.Up{OnDisk: true, Copies: 1}.Named("native"),
		system.JuiceFS(juiceFS), system.JuiceFS("juicefs-writeback", "--writeback"), system.GeeseFS(),
	}
	// With --writeback nothing is durable at a close or an fsync, and with geesefs only at an fsync.
	rate := score.Rate().On(ours)
	synced := rate.Beside("geesefs").AtLeast(1)
	row := func(name string, w work.Workload, want ...score.Target) work.Row {
		return work.Row{
			Name: name, Needs: system.Needs{Link: system.Far(), Writes: big.Bytes()}, Systems: who, Work: w,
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
	return []work.Row{
		flushed(big, system.MinIO, timesClient(0.8).In(work.Flushed), synced),
		flushed(small, system.Versity, timesClient(0.6).In(work.Flushed), score.Requests(score.Puts).In(work.Flushed).AtMost(1)),
		row("tiny", work.ShorterForPeers(work.Write(rig.Small(serial, 4<<10), 1), work.Write(rig.Small(serial/10, 4<<10), 1))),
		row("append", work.ShorterForPeers(work.Append(serial), work.Append(serial/10)), synced),
		row("rename", afterWriting(own, work.Rename(own))),
		row("unlink", afterWriting(own, work.Unlink(own))),
		{
			Name: "temporary", Systems: who[:1], Work: work.Steps(temporary("new", inNew), temporary("old", inOld)),
			Needs:   system.Needs{Link: system.Far(), Writes: small.Bytes(), Stored: []rig.Dataset{rig.Numbered("old", 1, 1, strconv.Itoa)}},
			Targets: targets{score.Highest().In(inNew).AtMost(0), score.Highest().In(inOld).AtMost(0)},
		},
		scenario.Pending(cmp.Or(s.Pending, s.count(1_000_000, 1)), s.duration(time.Second)),
	}
}

func afterWriting(d rig.Dataset, w work.Workload) work.Workload {
	return work.Steps(work.Untimed(work.Write(d, work.Threads)), w)
}

func native(s Sizes) []work.Row {
	const (
		oneCopy, threeCopies = "one-copy", "three-copies"
		passthroughSize      = 64 << 20 // from which a file is passed through, however new it is
	)
	big, serial, own := s.big(2*size.GiB), s.count(3000, 2), work.OwnDirectories(s.count(16_000, 1), 0)
	cached := rig.Big(1, max(big.Bytes(), passthroughSize))
	who := systems{system.Up{OnDisk: true, Copies: 1}.Named(oneCopy), system.Up{OnDisk: true, Copies: 3}.Named(threeCopies), system.Disk(), system.JuiceFS(juiceFS)}
	row := func(name string, w work.Workload, want ...score.Target) work.Row {
		return work.Row{Name: name, Needs: system.Needs{Writes: big.Bytes()}, Systems: who, Work: w, Targets: want}
	}
	firstRead := work.Steps(work.Untimed(work.WriteThrough(cached)), work.Warm(cached), work.DropCaches, work.Read{Set: cached, Unchecked: true}.Do, work.Compare(cached))
	timesJuiceFS := func(one, three float64) targets {
		return targets{score.Rate().On(oneCopy).Beside(juiceFS).AtLeast(one), score.Rate().On(threeCopies).Beside(juiceFS).AtLeast(three)}
	}
	return []work.Row{
		row("big", work.Write(big, 1), timesDisk(0.8).On(oneCopy), score.CPU().On(oneCopy).AtMost(1.5), timesDisk(0.25).On(threeCopies)),
		row("small", work.Write(s.small(), work.Threads), timesJuiceFS(3, 1.5)...),
		row("tiny", work.Write(rig.Small(serial, 4<<10), 1), timesJuiceFS(2, 1)...),
		row("append", work.Append(serial), timesJuiceFS(2, 1)...),
		row("create", work.Create(own), timesJuiceFS(1, 0.5)...),
		row("rename", afterWriting(own, work.Rename(own)), timesJuiceFS(1, 0.5)...),
		row("unlink", afterWriting(own, work.Unlink(own)), timesJuiceFS(1, 0.5)...),
		row("lock", work.Lock(serial)),
		row("read", firstRead, timesDisk(0.95), score.CPU().AtMost(0.02)),
		scenario.Repair(s.bytes(size.GiB)),
		scenario.Snapshot(s.count(100_000, 100), s.duration(4*time.Second)),
		scenario.Erasure(s.bytes(size.GiB)),
		scenario.Inodes(s.count(100_000, 1000), cmp.Or(s.Inodes, s.count(10_000_000, 1)), s.duration(20*time.Second)),
	}
}
