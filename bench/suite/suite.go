// Package suite is the benchmark's tables: which workloads run on which systems and behind which
// link, and their targets. It also selects among them. It starts and measures nothing.
//
// Invariant: a name that selects nothing is an error.
package suite

import (
	"cmp"
	"time"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/size"
)

// Suite is rows whose results are printed together.
type Suite struct {
	Name, About string
	Rows        []work.Row
}

// All returns every suite.
func All(s Sizes) []Suite {
	return []Suite{
		{"near", "one host and a nearby bucket, with a process for each role", near(s)},
		{"as-it-comes", "`millrace up` and other file systems with their defaults, cached", asItComes(s)},
		{"far", "the same with a distant bucket and empty caches", far(s)},
		{"clouds", "cold reads of distant emulators of Azure and Google Cloud Storage", clouds(s)},
		{"cluster", "reading across hosts, in each layout", cluster(s)},
		{"remote", "data that is cached on other hosts, beside a bare mount", remote(s)},
		{"training", "PyTorch on four hosts: a data loader, and loading a model", training(s)},
		{"peers", "the reads of near on other file systems", peers(s)},
		{"through", "write=through to a nearby bucket, and the first read afterwards", through(s)},
		{"back", "write=back with one copy and a distant bucket", back(s)},
		{"native", "native under-stores with one copy and three", native(s)},
		{"copies", "copy jobs between two distant servers", copies(s)},
		{"hadoop", "Hadoop's clients through the WebHDFS gateway, beside HDFS and S3A", hadoop(s)},
		{"metadata", "listing and looking up many names", metadata(s)},
		{"latency", "how soon changes are seen, and how a load job delays readers", latency(s)},
	}
}

// Sizes scale the rows.
type Sizes struct {
	Scale float64 // of sizes, counts and durations
	// Those that are not 0 replace a scaled default.
	Big                    size.Bytes
	Small, Pending, Inodes int
}

const smallSize = 100 << 10

func (s Sizes) count(n, least int) int { return max(int(float64(n)*s.Scale), least) }

// bytes returns whole MiB.
func (s Sizes) bytes(n size.Bytes) int64 {
	return cmp.Or(int64(s.Big), int64(s.count(int(n>>20), 8))<<20)
}

func (s Sizes) big(n size.Bytes) rig.Dataset { return rig.Big(1, s.bytes(n)) }
func (s Sizes) files() int                   { return cmp.Or(s.Small, s.count(10_000, 100)) }
func (s Sizes) small() rig.Dataset           { return rig.Small(s.files(), smallSize) }

func (s Sizes) duration(d time.Duration) time.Duration {
	return time.Duration(float64(d) * min(max(s.Scale, 0.05), 1))
}

// ttl is Millrace's default, at full scale.
func (s Sizes) ttl() time.Duration { return s.duration(time.Minute) }

type (
	systems = []system.System
	targets = []score.Target
)

// nearby is a bucket that answers at once and has these sets.
func nearby(sets ...rig.Dataset) system.Needs { return system.Needs{Stored: sets} }

// distant is the same behind the far link.
func distant(sets ...rig.Dataset) system.Needs { return system.Needs{Stored: sets, Link: system.Far()} }

func withPeers(some ...system.System) systems { return append(some, system.Peers()...) }

func up() system.System { return system.Up{}.Named("up") }

// farClient is the bare client for a distant bucket.
func farClient() system.System { return system.Client{Connections: 32, Downloads: true}.System() }

func timesClient(least float64) score.Target {
	return score.Rate().Beside(system.S3Client).AtLeast(least)
}

func timesDisk(least float64) score.Target {
	return score.Rate().Beside(system.LocalDisk).AtLeast(least)
}
