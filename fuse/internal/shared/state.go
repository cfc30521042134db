// Package shared holds the parts of one mount that both kinds of node use. It only puts them together,
// and its options never change.
package shared

import (
	"context"
	"log/slog"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/namecache"
	"millrace/fuse/internal/opendir"
	"millrace/fuse/internal/openfile"
	"millrace/internal/ledger"
)

// Client is what the nodes need of fuse.Client.
type Client interface {
	namecache.Source
	openfile.Counter
	Locate(ctx context.Context, path string) (*client.Entry, []client.BlockLocation, error)
	CacheCapacity() int64
}

// Options are the settings of a mount that its nodes go by; see fuse.Config.
type Options struct {
	Look        fileattr.Look
	EntryCache  int64 // bytes
	ListedNodes int   // how many nodes of a kind there may be for listings to make more
	ListXattrs  bool
	NoOpen      bool
	// Ledger gets what has to outlast a crash, before the kernel learns of it. It may be nil.
	Ledger *ledger.Ledger
}

// State is what both kinds of nodes use. Its parts are safe for concurrent use.
type State struct {
	Options
	Client    Client
	OpenEntry openfile.Opener
	Log       *slog.Logger

	Kernel  kernel.Conn
	Req     *kernel.Requests
	Retries *kernel.Retries
	Faults  *kernel.FaultLog

	Entries *namecache.Cache
	Numbers fileattr.InodeNumbers
	Links   fileattr.ReadLinks

	Files *openfile.Table
	Dirs  *opendir.Table
	Locks *locktable.Table
}

// New returns the state of a mount that lives as long as ctx. Without a locker, locks stay in the mount.
func New(ctx context.Context, o Options, c Client, open openfile.Opener, locker locktable.Cluster, log *slog.Logger) *State {
	s := &State{
		Options: o, Client: c, OpenEntry: open, Log: log, Req: kernel.NewRequests(ctx), Faults: kernel.NewFaultLog(log),
		Retries: kernel.NewRetries(), Links: fileattr.NewReadLinks(), Locks: locktable.New(ctx, locker, log),
	}
	s.Entries = namecache.New(o.EntryCache, c, s.Req.Background)
	s.Files = openfile.NewTable(c, &s.Kernel, s.Req, s.Faults, log, o.Look.Writes)
	s.Dirs = opendir.NewTable(s.Req, s.Faults)
	s.Numbers.Ledger, s.Files.Ledger, s.Dirs.Ledger, s.Locks.Ledger = o.Ledger, o.Ledger, o.Ledger, o.Ledger
	return s
}

// Join returns the namespace path of a name in a directory.
func Join(dir, name string) string {
	if dir == "/" {
		return "/" + name
	}
	return dir + "/" + name
}
