// Command report measures this machine: the mount, its parts and its load jobs
// beside what they are held against, the local file systems, a FUSE mount with
// nothing behind it, and a bare S3 client. Everything runs interleaved, a few
// times, and what is printed are medians and their spread: a table of the
// targets, met or missed, a table of all measurements with the CPU time of
// every process, and both as JSON. It starts its own S3 server and its own
// clusters, and leaves nothing behind but the JSON file.
//
// A section of its own, "as it comes", is one `millrace up` with its defaults, beside
// the file systems of others that are on PATH; -only as-it-comes measures it alone.
// The last section, "far", is the program bench/far, with a table and a JSON file of
// its own; -only far measures it alone.
//
// It needs root (to mount, and to drop the kernel's caches) and /dev/fuse.
package main

import (
	"os"

	"millrace/bench/rig"
)

func main() { os.Exit(rig.Main("bench", run)) }
