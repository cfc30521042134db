package client

import (
	"errors"
	"log/slog"
	"syscall"
	"testing"

	"millrace/internal/fairshare"
	"millrace/internal/must"
)

func TestOneUsersWritersLeaveSomeForOthers(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Masters, cfg.Passive = []string{"127.0.0.1:1"}, true // nothing is sent
	c, err := Dial(t.Context(), cfg, slog.New(slog.DiscardHandler), nil)
	must.OK(t, err)
	defer c.Close()
	open := func(user string) (*Writer, error) {
		return c.OpenWriter(fairshare.WithUser(t.Context(), user), "/f", WriteOptions{MissingIn: &Entry{Writable: true, MountID: 1}})
	}
	var last *Writer
	for range maxWriters {
		last, err = open("ann")
		must.OK(t, err)
	}
	for range 2 { // a refusal frees no slot
		if _, err := open("ann"); !errors.Is(err, syscall.EMFILE) {
			t.Fatalf("got %v, want EMFILE", err)
		}
	}
	must.OK(t, c.trees.ResetWriter(last, &Entry{Path: "/f"}))
	last.Abort()
	for _, user := range []string{"ann", "bob"} {
		_, err := open(user)
		must.OK(t, err)
	}
}
