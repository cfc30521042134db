package fuse

import (
	"context"
	"encoding/gob"
	"fmt"
	"log/slog"
	"os"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/internal/ledger"
	"millrace/internal/upgrade"
)

// inheritance is a mount on its way into this process.
type inheritance struct {
	*Mount

	files    []*os.File
	commit   func() error
	handover *client.Handover
}

// Resume has Run continue the mount that Suspend or a crash has left in those files, instead of mounting. It needs no
// master, and a new client of ClientOf. Run calls commit before it changes anything; if it fails up to there,
// the files are good for another process. Afterwards it owns them.
func (m *Mount) Resume(files []*os.File, commit func() error) {
	m.inheritance = &inheritance{Mount: m, files: files, commit: commit}
}

// KeepSession renews the session of a mount that has yet to Resume by a new client, until ctx ends.
func KeepSession(ctx context.Context, c *client.Client, files []*os.File) error {
	h, err := handoverOf(c, files)
	if err == nil {
		h.KeepAlive(ctx)
	}
	return err
}

func handoverOf(c *client.Client, files []*os.File) (*client.Handover, error) {
	if len(files) != crashFiles {
		return c.Restore(gob.NewDecoder(upgrade.Reader(files[clientFile])), nil, nil)
	}
	old, err := ledger.Open(files[ledgerFile])
	if err != nil {
		return nil, err
	}
	defer old.Close()
	_, r := recoverState(old, new(recoverTerms(old)), c, nil)
	return r.Handover, nil
}

func (i *inheritance) reassemble(life context.Context, t terms) *fileSystem {
	i.cfg.Locks, i.cfg.NoOpen, i.cfg.AllowOther, i.cfg.NoExec = t.Locks, t.NoOpen, t.AllowOther, t.NoExec
	return i.assemble(life, t)
}

func (i *inheritance) restore(_, life context.Context) (fs *fileSystem, err error) {
	defer func() { // the old binary may understand it
		if r := recover(); r != nil {
			err = fmt.Errorf("the state of the old process is not understood: %v", r)
		}
	}()
	c, _ := i.client.(sdk)
	if len(i.files) == crashFiles {
		return i.recover(life, c.Client)
	}
	var s state
	if s.decode(gob.NewDecoder(upgrade.Reader(i.files[stateFile])), &err); err != nil {
		return nil, fmt.Errorf("read the state of the old process: %w", err)
	}
	fs = i.reassemble(life, s.Terms)
	if i.handover, err = c.Restore(gob.NewDecoder(upgrade.Reader(i.files[clientFile])), i.files[ownFiles:], fs.locker); err != nil {
		return nil, err
	}
	fs.restore(&s, carrier{i.handover})
	return fs, err
}

func (i *inheritance) attach(_ context.Context, raw gofuse.RawFileSystem, fs *fileSystem) (*gofuse.Server, error) {
	t := &fs.terms
	own, err := t.share(i.files[deviceFile])
	if err != nil {
		return nil, err
	}
	defer own.Close()
	server, err := kernel.Attach(raw, own, &t.Init, &gofuse.MountOptions{
		ExtraCapabilities: t.Capabilities, MaxWrite: t.MaxWrite, IgnoreSecurityLabels: !t.Look.ACLs,
		Logger: slog.NewLogLogger(kernel.LogHandler(i.log), slog.LevelWarn),
	})
	if err == nil {
		err = i.commit()
	}
	if err == nil {
		err = i.survival.deposit(t, server)
	}
	if err != nil {
		return nil, err
	}
	upgrade.Files{"": i.files[:min(len(i.files), ownFiles)]}.Close()
	i.handover.Resume()
	i.handover, i.files = nil, nil
	if device := kernel.DeviceOf(server); t.resends() && device.IsConnected() { // else it was unmounted meanwhile
		err = device.Resend()
	}
	return server, err
}
