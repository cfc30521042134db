package suite

import (
	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/size"
)

const bareRemote = "bare-remote"

func bareRemoteTLS() system.System { return system.BareRemote(bareRemote+withTLS, "tls") }

func noWorkerTLS() system.System {
	return system.Layout{Workers: 4, Apart: true, TLS: true}.Named(noWorker + withTLS)
}

// The sizes of MLPerf Storage: a sample of CosmoFlow, and a file of ResNet-50's records with the
// length of TensorFlow's reads in it.
const sampleSize, recordsSize, recordsPiece = 2_800_000, 140_000_000, 256 << 10

// remote reads about a GiB in each row.
func remote(s Sizes) []work.Row {
	big, small, photos := s.big(size.GiB), s.small(), rig.Flat("photos", s.files()/6, 600<<10)
	samples := rig.Flat("samples", s.count(380, work.Threads), sampleSize)
	records := rig.Flat("records", work.Threads, int64(s.count(recordsSize, 1<<20)))
	who := systems{system.Disk(), system.BareRemote(bareRemote, "tcp"), layout(noWorker), bareRemoteTLS(), noWorkerTLS()}
	// The first pass opens the connections, and finds the names.
	row := func(name string, d rig.Dataset, read work.Workload, then ...work.Workload) work.Row {
		steps := append([]work.Workload{work.Warm(d), work.Untimed(read), read}, then...)
		return dropping(name, d, who, work.Steps(steps...),
			score.MachineCPU().On(noWorker).Beside(bareRemote).AtMost(1.25),
			score.MachineCPU().On(noWorker+withTLS).Beside(bareRemote+withTLS).AtMost(1.25))
	}
	const noCopies = "no-copies" + withTLS
	spread := system.Layout{Workers: 4, TLS: true, Options: []string{"placement=spread"}}.Named(noCopies)
	return []work.Row{
		row("100KiB", small, work.Epoch(small)),
		row("600KiB", photos, work.Epoch(photos)),
		row("2.8MB", samples, work.Epoch(samples)),
		row("140MB", records, work.Read{Set: records, Threads: work.Threads, Piece: recordsPiece, Shuffled: true}.Do),
		row("1GiB", big, work.InOrder(big)),
		row("4KiB", big, work.Random(big, 16_000, 1, 1), work.Compare(big)),
		dropping("first-epoch", samples, systems{fourHostsTLS(), spread}, work.Steps(work.Warm(samples), work.Epoch(samples)),
			score.Rate().On(fourHosts+withTLS).Beside(noCopies).AtLeast(0.95)),
	}
}
