package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"text/tabwriter"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
)

// demo is a running Millrace, and the table so far.
type demo struct {
	*system.Instance

	lines map[string][]string // by data set
}

func (d *demo) show(ctx context.Context) error {
	if err := rig.DropCaches(); err != nil {
		say("Reads from the disk may come from memory: %v.\n", err)
	}
	cached, err := d.source(ctx)
	if err != nil {
		return err
	}
	bare := rig.NewBare(d.Site.Bucket.Endpoint, system.BucketName, work.Threads)
	if _, err := d.measure(ctx, "direct from S3", func(set rig.Dataset) error { return bare.Read(ctx, set, work.Threads) }); err != nil {
		return err
	}
	if _, err := d.measure(ctx, "Millrace, cold", reader(ctx, cached)); err != nil {
		return err
	}
	say("\nNow the cache is emptied, and a load job fills it:\n")
	for _, command := range []string{"free", "load"} {
		say("$ millrace %s /", command)
		if err := d.Tool.Run(ctx, os.Stdout, os.Stderr, command, "/"); err != nil {
			return err
		}
	}
	// Other requests are in order: names are revalidated after their ttl.
	if gets, err := d.measure(ctx, "Millrace, warm", reader(ctx, cached)); err != nil || gets > 0 {
		return cmp.Or(err, fmt.Errorf("the warm reads made %d GET requests, and should have made none", gets))
	}
	if _, err := d.measure(ctx, "local disk", reader(ctx, rig.Dir(d.Site.Bucket.Dir()))); err != nil {
		return err
	}
	for _, set := range d.Site.Stored {
		if err := rig.ReadFiles(ctx, cached, set, work.Threads, true); err != nil {
			return err
		}
	}
	return d.print()
}

// source is the mount, or the SDK where there is none.
func (d *demo) source(ctx context.Context) (rig.Source, error) {
	if d.Roots != nil {
		return rig.Dir(d.Roots[0]), nil
	}
	c, err := d.Client(ctx, nil)
	return system.BySDK(c, "/"), err
}

func reader(ctx context.Context, from rig.Source) func(rig.Dataset) error {
	return func(set rig.Dataset) error {
		if work.Size(set).Unit == score.MiB {
			return rig.ReadFiles(ctx, from, set, 1, false)
		}
		return rig.ReadFiles(ctx, from, set, work.Threads, false)
	}
}

// measure reads every data set, and returns the number of GET requests.
func (d *demo) measure(ctx context.Context, way string, read func(rig.Dataset) error) (gets int64, _ error) {
	for _, set := range d.Site.Stored {
		_ = rig.DropCaches() // show has reported a failure
		s, err := d.Meter(ctx, "", func() error { return read(set) })
		if err != nil {
			return 0, fmt.Errorf("%s, %s: %w", way, set.Name, err)
		}
		rate := fmt.Sprintf("%.0f %s/s", work.Size(set).N/s.Seconds, work.Size(set).Unit)
		say("%-16s %-5s  %s", way, set.Name, rate)
		n := s.Bucket[score.Gets]
		gets += n
		d.lines[set.Name] = append(d.lines[set.Name], fmt.Sprintf("%s\t%.2f\t%s\t%d\t%d\t%.2f\t\n", way, s.Seconds, rate, n, s.Requests()-n, s.Processes["up"].CPU))
	}
	return gets, nil
}

func (d *demo) print() error {
	t := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	for _, set := range d.Site.Stored {
		fmt.Fprintf(t, "\n%s\tseconds\trate\tS3 GETs\tother S3 requests\tMillrace CPU s\t\n%s", describe(set), strings.Join(d.lines[set.Name], ""))
	}
	fmt.Fprintf(t, "\nReaders: %d requests at once direct from S3; else one for the large files, and %[1]d for the small ones.\n", work.Threads)
	fmt.Fprintln(t, "Every byte was compared with its source. The warm reads fetched nothing from S3.")
	return t.Flush()
}
