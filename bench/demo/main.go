// Command demo shows Millrace at work on this machine alone. It starts a real S3 server with a
// generated bucket behind the link of a distant region, runs `millrace up` on it, reads everything
// cold, loads it with a progress bar, reads it again warm, and prints what each way of reading cost.
// It leaves nothing behind.
//
// It exits 1 when anything failed, when a byte was wrong, or when a warm read fetched an object.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"

	"millrace/bench/rig"
	"millrace/bench/system"
	"millrace/internal/size"
	"millrace/internal/testenv"
	"millrace/test/relay"
)

func main() { os.Exit(rig.Main("demo", run)) }

func say(format string, args ...any) { fmt.Printf(format+"\n", args...) }

func run(ctx context.Context, args []string) (err error) {
	flags := flag.NewFlagSet("demo", flag.ContinueOnError)
	binary := flags.String("millrace", "bin/millrace", "the binary to show")
	quick := flags.Bool("quick", false, "a tenth of the data")
	if err := cmp.Or(flags.Parse(args), system.CleanEnvironment()); err != nil {
		return err
	}
	needs := system.Needs{Link: system.Far(), Stored: []rig.Dataset{rig.Big(2, 256<<20), rig.Small(2000, 100<<10)}}
	if *quick {
		needs.Stored = []rig.Dataset{rig.Big(2, 25<<20), rig.Small(200, 100<<10)}
	}
	if why := cmp.Or(testenv.Root.Missing(), testenv.Fuse.Missing()); why != nil { //nolint:contextcheck // these do not wait
		say("No FUSE mount here (%v). The files are read by the Go SDK instead.\n", why)
		needs.NoMount = true
	}
	site, err := system.Open(ctx, system.Machine{Dir: os.TempDir()}, needs)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, site.Close()) }()
	say("A real S3 server runs at %s. As in a distant region, each answer takes %v,", site.Bucket.Endpoint.URL, relay.Latency)
	say("and each connection carries %d MiB/s. Its bucket holds %s and %s.\n", relay.Rate>>20, describe(needs.Stored[0]), describe(needs.Stored[1]))
	up, err := system.Up{OnDisk: true, AmpleCache: true}.Named("up").Start(ctx, site, *binary)
	if err != nil {
		return err
	}
	site.Defer(up.Close)
	say("$ millrace up s3://%s %s\nready.\n", system.BucketName, strings.Join(up.Roots, ""))
	return (&demo{Instance: up, lines: map[string][]string{}}).show(ctx)
}

func describe(d rig.Dataset) string {
	return fmt.Sprintf("%d x %v", len(d.Objects), size.Bytes(d.Objects[0].Size))
}
