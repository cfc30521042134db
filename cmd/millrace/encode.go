package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
)

// encodeProgressEvery paces the lines that say how much is left.
const encodeProgressEvery = 5 * time.Second

func newEncodeCommand(a *app) *cobra.Command {
	return a.withOutput(&cobra.Command{
		Use:   "encode PATH",
		Short: "Erasure-code native files now, so that they take half the space",
		Long: `Replaces the copies of the native files at and below PATH by Reed-Solomon shards: four of data and
two of parity, in six failure domains. They take 1.5 times the size of the files, and survive the
loss of any two. Without this command that happens after the under-store's encode_after.

Whole segments are encoded, so small files that were written at the same time are encoded too.
Readers and writers continue meanwhile. Ctrl-C ends the wait, not the encoding.

It exits 1 if fewer than six failure domains take shards, or if a file has no good copy.`,
		Args: cobra.ExactArgs(1),
		RunE: a.withClient(func(ctx context.Context, out *printer, cl *client.Client, args []string) error {
			return encode(ctx, out, cl, args[0])
		}, 0),
	})
}

func encode(ctx context.Context, out *printer, cl *client.Client, p string) error {
	shown := time.Now()
	result, err := cl.Encode(ctx, p, func(now client.EncodeProgress) {
		if time.Since(shown) >= encodeProgressEvery {
			shown = time.Now()
			_, _ = fmt.Fprintf(out.stderr, "%s encoded, %s to go\n", sizeText(now.EncodedBytes), sizeText(now.PendingBytes+now.WritingBytes)) // only progress
		}
	})
	switch {
	case err != nil:
	case out.output == "json":
		err = out.json(result)
	default:
		_, err = fmt.Fprint(out.stdout, encodedText(p, result))
	}
	if err == nil && result.UnreadableBytes > 0 {
		return fmt.Errorf("encode %s: %s has no good copy on a worker that is up; `millrace fsck` names the files", printable(p), sizeText(result.UnreadableBytes))
	}
	return err
}

func encodedText(p string, r client.EncodeProgress) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s is encoded\n", printable(p), sizeText(r.EncodedBytes))
	if r.WritingBytes > 0 {
		fmt.Fprintf(&b, "%s follows when the files that are being written into its segments are closed\n", sizeText(r.WritingBytes))
	}
	if r.OtherBytes > 0 {
		fmt.Fprintf(&b, "%s stays in replicas: it was written meanwhile, or a few bytes at a time\n", sizeText(r.OtherBytes))
	}
	return b.String()
}
