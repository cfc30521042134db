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
	row := func(name string, d rig.Dataset, w work.Workload, want ...score.Target) work.Row {
		needs := distant(d)
		needs.Readers = 4
		return work.Row{
			Name: name, Needs: needs, DropCaches: true, Work: w, Targets: want,
			Systems: systems{layout(fourHosts), system.JuiceFS("juicefs"), system.Disk()},
		}
	}
	var busy targets
	for epoch := 2; epoch <= epochs; epoch++ {
		busy = append(busy, score.Median().In(work.Utilization(epoch)).AtLeast(97))
	}
	return []work.Row{
		row("loader", images, work.Train(images, epochs), busy...),
		row("safetensors", model, work.LoadModel(model, "cold", "warm"), score.BytesFetched(model.Bytes()).In("cold").AtMost(1.02)),
	}
}
