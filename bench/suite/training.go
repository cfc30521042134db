package suite

import (
	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/size"
)

func training(s Sizes) []work.Row {
	const epochs = 3
	images, model := s.small(), rig.Model(s.bytes(2*size.GiB))
	row := func(name string, d rig.Dataset, w work.Workload, more systems, want ...score.Target) work.Row {
		needs := distant(d)
		needs.Readers = 4
		return work.Row{
			Name: name, Needs: needs, DropCaches: true, Work: w, Targets: want,
			Systems: append(systems{fourHostsTLS(), system.JuiceFS("juicefs"), system.Disk()}, more...),
		}
	}
	written := score.BytesWritten(images.Bytes())
	want := targets{written.In(work.EpochPhase(1)).AtMost(1.1)}
	for epoch := 2; epoch <= epochs; epoch++ {
		phase := work.EpochPhase(epoch)
		want = append(want, score.Median().In(work.Utilization(epoch)).AtLeast(97),
			score.CPU().In(phase).Beside(bareRemote+withTLS).AtMost(1.5), written.In(phase).AtMost(0.02))
	}
	byGateway, batches := nearby(images), work.PythonBatches(images)
	byGateway.Gateway, byGateway.NoMount = true, true
	return []work.Row{
		{
			Name: "read_many", Needs: byGateway, DropCaches: true, Systems: systems{system.Disk(), layout(noWorker), noWorkerTLS()},
			Work: work.Steps(work.Warm(images), work.Untimed(batches), batches), Targets: targets{timesDisk(0.9).On(noWorker + withTLS)},
		},
		row("loader", images, work.Train(images, epochs), systems{bareRemoteTLS()}, want...),
		row("safetensors", model, work.LoadModel(model, "cold", "warm"), nil, score.BytesFetched(model.Bytes()).In("cold").AtMost(1.02)),
	}
}
