package suite

import (
	"fmt"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/size"
)

func far(s Sizes) []work.Row {
	const treeFiles = 4 // in each directory
	big, small, dirs := s.big(size.GiB), s.small(), s.files()/10
	four, many := rig.Big(4, big.Bytes()/4), rig.Big(64, big.Bytes()/16)
	flat, own := rig.Flat("flat", s.files()/5, smallSize), work.OwnDirectories(s.files()/5, 4<<10)
	tree := rig.Numbered("tree", dirs*treeFiles, 1<<10, func(i int) string {
		return fmt.Sprintf("%02d/%02d/%d.txt", i/treeFiles/100, i/treeFiles%100, i%treeFiles)
	})
	all, loaders := withPeers(farClient(), up()), systems{farClient(), up(), system.JuiceFS(juiceFS)}
	changed := distant(own)
	changed.Writes = own.Bytes()
	return []work.Row{
		{Name: "cat", Needs: distant(big), Systems: all, Work: work.InOrder(big), Targets: targets{timesClient(0.8), score.Rate().Beside(score.FastestPeer).AtLeast(1.5)}},
		{Name: "mmap", Needs: distant(big), Systems: all, Work: work.Mmap(big, 1), Targets: targets{timesClient(0.6)}},
		{Name: "mmap8", Needs: distant(big), Systems: all, Work: work.Mmap(big, 8), Targets: targets{timesClient(0.6)}},
		{Name: "load", Needs: distant(four), Systems: loaders, Work: work.Load(four), Targets: targets{timesClient(0.9)}},
		{Name: "loads", Needs: distant(small), Systems: loaders, Work: work.Load(small), Targets: targets{score.Rate().AtLeast(900)}},
		{Name: "tar", Needs: distant(flat), Systems: all, Work: work.Tar(flat), Targets: targets{score.Rate().AtLeast(300)}},
		{Name: "epoch", Needs: distant(small), Systems: all, Work: work.Epoch(small), Targets: targets{score.Rate().AtLeast(400)}},
		{
			Name: "write", Server: system.MinIO, Link: system.Far(), Writes: big.Bytes(), Systems: all,
			Work: work.Steps(work.WriteThrough(big), work.Compare(big)), Targets: targets{timesClient(0.9), score.CPU().AtMost(2.5)},
		},
		{Name: "rename", Needs: changed, Systems: withPeers(up()), Work: work.Rename(own), Targets: targets{score.Rate().AtLeast(80)}},
		{Name: "unlink", Needs: changed, Systems: withPeers(up()), Work: work.Unlink(own), Targets: targets{score.Rate().AtLeast(200)}},
		{Name: "find", Needs: distant(tree), Systems: all, Work: work.Find(tree, work.Count(dirs, "directories")), Targets: targets{timesClient(10)}},
		{Name: "memory", Needs: distant(many), Systems: all, Work: work.Read{Set: many, Threads: 64, Shuffled: true}.Do, Targets: targets{score.Memory().AtMost(1024)}},
	}
}
