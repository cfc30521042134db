package transfer_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"millrace/client"
	"millrace/client/transfer"
)

func ExampleGet() {
	ctx := context.Background()
	cfg := client.DefaultConfig()
	cfg.Masters = []string{"127.0.0.1:7760"}
	c, err := client.Dial(ctx, cfg, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	o := transfer.GetOptions{
		Recursive: true,
		OnError:   func(err error) { fmt.Fprintln(os.Stderr, err) },
	}
	stats, err := transfer.Get(ctx, c, "/images", "/scratch/images", o)
	if err != nil && !errors.Is(err, transfer.ErrIncomplete) {
		fmt.Println("aborted:", err)
	}
	fmt.Printf("%d files copied, %d up to date, %d failed\n", stats.Files, stats.Skipped, stats.Failed)
}
