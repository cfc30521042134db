package suite

import (
	"time"

	"millrace/bench/rig"
	"millrace/bench/scenario"
	"millrace/bench/work"
	"millrace/internal/size"
	"millrace/internal/testenv"
)

func copies(s Sizes) []work.Row {
	return []work.Row{
		scenario.Copy("small", s.small()),
		scenario.Copy("medium", rig.Big(s.count(200, 2), 10<<20)),
		scenario.Copy("large", rig.Big(4, s.bytes(512*size.MiB))),
	}
}

func clouds(s Sizes) []work.Row {
	big := s.big(size.GiB)
	four := rig.Big(4, big.Bytes()/4)
	return []work.Row{
		scenario.Cloud("azure-cat", testenv.LaunchAzurite, big, work.InOrder(big)),
		scenario.Cloud("azure-load", testenv.LaunchAzurite, four, work.Load(four)),
		scenario.Cloud("gcs-cat", testenv.LaunchFakeGCS, big, work.InOrder(big)),
		scenario.Cloud("gcs-load", testenv.LaunchFakeGCS, four, work.Load(four)),
	}
}

func hadoop(s Sizes) []work.Row {
	return []work.Row{
		scenario.HadoopCat("cat", s.big(size.GiB), 4<<10),        // Hadoop's default
		scenario.HadoopCat("cat-128k", s.big(size.GiB), 128<<10), // what its guide for clusters sets
		scenario.SparkQuery(s.count(20_000_000, 1000)),
	}
}

func latency(s Sizes) []work.Row {
	return []work.Row{scenario.Coherence(s.count(20, 2)), scenario.LoadsAndReaders(s.duration(4 * time.Second))}
}
