package main

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/health"
	"millrace/internal/size"
	"millrace/internal/text"
	"millrace/launch"
)

func newStatusCommand(a *app) *cobra.Command {
	var wait size.Duration
	c := &cobra.Command{
		Use:   "status",
		Short: "Show the cluster: masters, workers, under-stores and counters",
		RunE: func(cmd *cobra.Command, _ []string) error {
			cl, err := a.connect(cmd)
			if err != nil {
				return err
			}
			st, err := fetchStatus(cmd.Context(), cl, wait.Std())
			var unstored []client.RecoveryFile
			var recent client.ActivityStep
			if err == nil {
				unstored = health.RecoveryFiles(cmd.Context(), cl, st)
				if a.output != "json" && st.Leader != "" {
					recent = recentReads(cmd.Context(), cl)
				}
			}
			if err = errors.Join(err, cl.Close()); err != nil {
				return err
			}
			if a.output == "json" {
				return a.json(statusJSON{st, unstored})
			}
			return cmp.Or(printStatus(a.printer, st, &recent), printUnstored(a.printer, st, unstored))
		},
	}
	c.Flags().Var(&wait, "wait", "wait up to this long for the cluster to serve reads, then fail")
	a.outputFlag(c.Flags())
	return c
}

type statusJSON struct {
	*client.Status

	Recovery []client.RecoveryFile `json:"recovery,omitempty"` // the oldest ten files that could not be stored
}

// fetchStatus asks once, or, with wait, until the cluster serves.
func fetchStatus(ctx context.Context, cl *client.Client, wait time.Duration) (*client.Status, error) {
	if wait <= 0 {
		return cl.Status(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return launch.WaitServing(ctx, cl)
}

// recentReads asks the leader, since only that knows what clients read from local files.
func recentReads(ctx context.Context, c *client.Client) (sum client.ActivityStep) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	activity, _ := c.Activity(ctx) // the status is shown without it too
	for _, step := range activity.Steps {
		sum.BytesServed += step.BytesServed
		sum.UFSBytesForReads += step.UFSBytesForReads
		sum.RemoteBytes += step.RemoteBytes
		sum.UFSBytesForRemote += step.UFSBytesForRemote
	}
	return sum
}

func printStatus(out *printer, st *client.Status, recent *client.ActivityStep) error {
	t := out.table()
	t.row("cluster", st.ClusterID)
	serving := "yes"
	if !st.Serving {
		serving = "no: " + launch.ErrNotServing.Error()
	}
	t.row("serves reads", serving)
	if len(st.Builds) > 1 {
		t.row("versions", health.BuildsText(st.Builds))
	}
	if err := t.flush(); err != nil {
		return err
	}
	t = out.section("MASTER", "ADDRESS", "STATE")
	for _, m := range st.Masters {
		t.row(m.ID, m.Address, m.State)
	}
	if err := t.flush(); err != nil {
		return err
	}
	t = out.section("WORKER", "ADDRESS", "STATE", "MEDIUM", "USED", "CAPACITY", "DISK", "DIRECTORY")
	for _, w := range st.Workers {
		if len(w.Tiers) == 0 {
			t.row(w.ID, w.Address, w.State, "-", "-", "-", "-", "-")
		}
		for _, d := range w.Tiers {
			t.row(w.ID, w.Address, w.State, d.Medium, sizeText(d.UsedBytes), sizeText(d.CapacityBytes), d.State, d.Dir)
		}
	}
	if err := t.flush(); err != nil {
		return err
	}
	t = out.section("UNDER-STORE", "URI", "OPTIONS")
	for _, m := range st.UFS {
		t.row(m.Path, m.URI, optionsText(m.Options))
	}
	if err := t.flush(); err != nil {
		return err
	}
	if err := printNative(out, st); err != nil {
		return err
	}
	if err := printUFSErrors(out, st.UFSTroubles); err != nil {
		return err
	}
	if err := printGateways(out, st.Gateways); err != nil {
		return err
	}
	if err := printRulesOfStatus(out, st); err != nil {
		return err
	}
	if err := printSecurity(out, st.Security); err != nil {
		return err
	}
	return printCounters(out, &st.Counters, recent)
}

func printCounters(out *printer, c *client.Counters, recent *client.ActivityStep) error {
	hits := max(recent.BytesServed-recent.UFSBytesForReads, 0)
	remote := min(max(recent.RemoteBytes-recent.UFSBytesForRemote, 0), hits)
	t := out.section("COUNTER", "")
	t.row("hit ratio, last 15 min", hitRatioText(float64(recent.BytesServed), float64(recent.UFSBytesForReads)))
	t.row("  read from the same host", sizeText(hits-remote))
	t.row("  from other hosts", sizeText(remote))
	t.row("  from under-stores", sizeText(recent.BytesServed-hits))
	t.row("bytes served", sizeText(c.BytesServed+c.PassthroughBytes))
	t.row("bytes written", sizeText(c.BytesWritten))
	t.row("commits", countText(c.Commits))
	t.row("failed writes", countText(c.CommitErrors))
	t.row("under-store bytes", sizeText(c.UFSBytesRead))
	t.row("under-store listings", sizeText(c.UFSListBytes))
	for _, op := range slices.Sorted(maps.Keys(c.UFSRequests)) {
		t.row("under-store "+op, countText(c.UFSRequests[op]))
	}
	t.row("opens by passthrough", countText(c.OpensPassthrough))
	t.row("opens copied", countText(c.OpensCopy))
	t.row("evicted", sizeText(c.EvictedBytes))
	t.row("checksum errors", countText(c.ChecksumErrors))
	return t.flush()
}

func printGateways(out *printer, list []client.GatewayStatus) error {
	if len(list) == 0 {
		return nil
	}
	t := out.section("GATEWAY", "S3", "LOCAL SOCKET", "WEBHDFS")
	for _, g := range list {
		t.row(g.Host, cmp.Or(g.S3, "-"), g.Socket, cmp.Or(g.WebHDFS, "-"))
	}
	return t.flush()
}

// durableUFS returns the under-stores of whose files the workers keep copies, by their kind.
func durableUFS(st *client.Status) (native, writeBack []client.NativeUFS) {
	if st.Native == nil {
		return nil, nil
	}
	for _, u := range st.Native.UFS {
		if u.Backlog == nil {
			native = append(native, u)
		} else {
			writeBack = append(writeBack, u)
		}
	}
	return native, writeBack
}

func oldestText(b *client.Backlog) string {
	if b.Oldest.IsZero() {
		return "-"
	}
	return text.Age(time.Since(b.Oldest))
}

func printBacklogs(out *printer, list []client.NativeUFS) error {
	if len(list) == 0 {
		return nil
	}
	t := out.section("WRITE-BACK", "PENDING", "SIZE", "OLDEST", "REFUSED", "CONFLICTS", "COPIES", "STORED")
	for _, u := range list {
		b := u.Backlog
		t.row(u.Path, countText(b.Changes), sizeText(b.Bytes), oldestText(b), countText(b.Refused), countText(b.Conflicts),
			countText(int64(u.Copies)), sizeText(u.StoredBytes))
	}
	return t.flush()
}

// printNative shows the copies of native files, the backlogs of write-back, and what needs attention.
func printNative(out *printer, st *client.Status) error {
	native, writeBack := durableUFS(st)
	if err := printBacklogs(out, writeBack); err != nil {
		return err
	}
	if len(native) > 0 {
		head := []string{"NATIVE", "COPIES", "LIVE", "STORED", "DEGRADED", "UNAVAILABLE"}
		if slices.ContainsFunc(native, func(u client.NativeUFS) bool { return u.EncodedSegments > 0 }) {
			head = append(head, "ENCODED", "SAVED")
		}
		t := out.section(head...)
		for _, u := range native {
			t.row([]string{
				u.Path, countText(int64(u.Copies)), sizeText(u.LiveBytes), sizeText(u.StoredBytes), sizeText(u.DegradedBytes), sizeText(u.UnavailableBytes),
				sizeText(u.EncodedBytes), sizeText(u.SavedBytes),
			}[:len(head)]...)
		}
		if err := t.flush(); err != nil {
			return err
		}
	}
	faults := health.Faults(st)
	if len(faults) == 0 {
		return nil
	}
	t := out.section("NEEDS ATTENTION", "BECAUSE")
	for _, f := range faults {
		t.row(f.Check, f.Detail)
	}
	return t.flush()
}

// printUFSErrors lists the under-stores that a master or worker cannot use.
func printUFSErrors(out *printer, list []client.UFSTrouble) error {
	if len(list) == 0 {
		return nil
	}
	t := out.section("NOT SERVED", "BY UNDER-STORE", "SINCE", "BECAUSE")
	for _, u := range list {
		t.row(u.Role+" "+u.Member, u.Path, timeText(u.Since), u.Error)
	}
	return t.flush()
}

// printSecurity shows each member's security mode, and its clients that still connect without TLS.
func printSecurity(out *printer, list []client.MemberSecurity) error {
	if len(list) == 0 {
		return nil
	}
	t := out.section("MEMBER", "SECURITY", "CERTIFICATE UNTIL", "SERVES WITHOUT TLS")
	for _, m := range list {
		t.row(m.Member, m.Mode, timeText(m.Expires), cmp.Or(strings.Join(m.Plain, " "), "-"))
	}
	return t.flush()
}
