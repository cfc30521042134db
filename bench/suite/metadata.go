package suite

import (
	"fmt"

	"millrace/bench/rig"
	"millrace/bench/scenario"
	"millrace/bench/system"
	"millrace/bench/work"
)

func metadata(s Sizes) []work.Row {
	parts := func(n int) rig.Dataset {
		return rig.Numbered("tree", n, 1, func(i int) string { return fmt.Sprintf("part-%05d/image-%08d.jpeg", i/1000, i%1000) })
	}
	few, tree, flat := parts(s.files()), parts(10*s.files()), rig.Flat("flat", 100*s.files(), 1)
	ours, cached := immutable(oneHost, system.Layout{}), rig.Small(s.count(300, 30), smallSize)
	row := func(name string, d rig.Dataset, who systems, steps ...work.Workload) work.Row {
		return work.Row{Name: name, Server: system.Generated, Stored: []rig.Dataset{d}, Systems: who, Work: work.Steps(steps...)}
	}
	find := func(phase string, d rig.Dataset, args ...string) work.Workload {
		return work.Phase(phase, work.Find(d, work.Size(d), args...))
	}
	forgotten := func(phase string, w work.Workload) work.Workload {
		return work.Steps(work.DropNames, work.Phase(phase+", names dropped", w))
	}
	return []work.Row{
		row("tree", tree, systems{ours}, find("cold", tree, "-ls"), find("warm", tree, "-ls"), work.DropNames, find("names dropped", tree, "-ls")),
		scenario.Remount(tree, ours),
		scenario.Crash(tree, ours),
		{Name: "reopen", Needs: nearby(cached), Systems: systems{ours}, Work: work.Steps(work.Warm(cached), work.Untimed(work.Epoch(cached)), work.Reopen(cached, s.count(100, 1)))},
		row("flat", flat, systems{ours}, find("cold", flat, "-ls"), find("again", flat, "-ls"), find("without attributes", flat)),
		row("lookups", few, systems{ours, system.Disk()}, work.Untimed(work.Walk(few)),
			forgotten("stat", work.Stat(few)),
			forgotten("list and stat", work.Walk(few)),
			work.DropCaches, work.Phase("list and stat, all dropped", work.Walk(few)),
			forgotten("open", work.OpenClose(few)),
			work.Phase("open", work.OpenClose(few))),
	}
}
