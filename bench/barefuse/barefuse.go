// Package barefuse mounts a directory through go-fuse's raw API with as little in between as there
// can be: it is what the mount is compared with. It has no versions, retries or access control.
//
//	bench barefuse passthrough DIRECTORY MOUNTPOINT     the kernel reads the files
//	bench barefuse copy DIRECTORY MOUNTPOINT            this process does
//	bench barefuse remote DIRECTORY MOUNTPOINT URL      it asks a server for the bytes
//	bench barefuse serve DIRECTORY URL                  that server, at tcp://IP:PORT or tls://IP:PORT
//
// The directory is listed once, at the start. Node IDs are the numbers of a table, and names and
// attributes are valid for an hour. A mount needs root, and unmounts when it is asked to end.
package barefuse

import (
	"context"
	"errors"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Command is the first argument that makes the benchmark call Main.
const Command = "barefuse"

var errUsage = errors.New("usage: barefuse passthrough|copy DIRECTORY MOUNTPOINT, remote DIRECTORY MOUNTPOINT URL, or serve DIRECTORY URL")

// Main runs a mount or a server.
func Main(ctx context.Context, args []string) error {
	if len(args) < 3 {
		return errUsage
	}
	t, err := newTree(args[1])
	if err != nil {
		return err
	}
	switch mode := args[0]; {
	case mode == "serve" && len(args) == 3:
		return serve(ctx, t, args[2])
	case mode == "remote" && len(args) == 4:
		return mount(ctx, newRemote(t, args[3]), args[2])
	case (mode == "passthrough" || mode == "copy") && len(args) == 3:
		return mount(ctx, &local{tree: t, passthrough: mode == "passthrough"}, args[2])
	}
	return errUsage
}

func mount(ctx context.Context, fs gofuse.RawFileSystem, point string) error {
	server, err := gofuse.NewServer(fs, point, &gofuse.MountOptions{
		Name: Command, FsName: Command,
		MaxBackground:            64,
		MaxWrite:                 maxRead,
		MaxReadAhead:             maxRead,
		IgnoreSecurityLabels:     true,
		ExplicitDataCacheControl: true,
		DirectMountStrict:        true,
		DirectMountFlags:         unix.MS_NOSUID | unix.MS_NODEV | unix.MS_RDONLY,
	})
	if err != nil {
		return err
	}
	served := make(chan struct{})
	go func() {
		defer close(served)
		server.Serve()
	}()
	if err := server.WaitMount(); err != nil {
		return errors.Join(err, server.Unmount())
	}
	select {
	case <-served: // somebody else unmounted
		return nil
	case <-ctx.Done():
	}
	if err := unmount(server); err != nil {
		return err
	}
	<-served
	return nil
}

// unmount waits a little for readers that are being ended too.
func unmount(server *gofuse.Server) error {
	var err error
	for range 50 {
		if err = server.Unmount(); err == nil {
			return nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	return err
}
