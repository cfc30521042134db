package fuse

import (
	"context"
	"fmt"
	"os"
	"slices"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/dispatch"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/inflight"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/opendir"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/pathfs"
	"millrace/fuse/internal/treefs"
	"millrace/internal/ledger"
	"millrace/internal/upgrade"
)

const (
	// The files that outlast a crash are the deviceFile and this one.
	ledgerFile, crashFiles = 1, 2
	// floorBits leave room for the IDs that a mount gives out between two crashes.
	floorBits = 44
)

// SurviveCrashes has the mount keep a ledger of what the kernel relies on. Run calls keep with the files from which
// the same binary can Resume if this process dies; keep passes copies of them to another process. It is
// called before Run, with a client of ClientOf.
func (m *Mount) SurviveCrashes(keep func([]*os.File) error) { m.survival.keep = keep }

// Unblock helps a killed process to end, which had those files, by failing the calls that it waits for. It returns
// when ended is closed.
func Unblock(files []*os.File, ended <-chan struct{}) { kernel.Unblock(files[deviceFile], ended) }

// survival is a mount's provision for a crash. The zero value makes none.
type survival struct {
	keep   func([]*os.File) error
	file   *os.File
	ledger *ledger.Ledger
}

func (s *survival) begin() (err error) {
	if s.keep == nil {
		return nil
	}
	if s.file, err = upgrade.MemoryFile(); err == nil {
		s.ledger = ledger.New(s.file)
	}
	return err
}

func (s *survival) end() {
	if s.ledger != nil {
		s.ledger.Close()
		_ = s.file.Close() // it is in memory
	}
}

// deposit makes the ledger count. It has all that was restored by now.
func (s *survival) deposit(t *terms, server *gofuse.Server) error {
	if s.keep == nil {
		return nil
	}
	ledger.Put(s.ledger, new(ledger.Slot), *t)
	own, err := kernel.DeviceOf(server).Copy()
	if err != nil {
		return err
	}
	defer own.Close()
	device, err := t.share(own)
	if err != nil {
		return err
	}
	defer device.Close()
	return s.keep([]*os.File{deviceFile: device, ledgerFile: s.file})
}

func (t *terms) resends() bool { return t.Init.Flags64()&gofuse.CAP_HAS_RESEND != 0 }

// share returns another descriptor of the connection. Before Linux 6.9 the requests of a dead process cannot be
// resent. It then reads them by a descriptor of its own, so that they fail with it.
func (t *terms) share(device *os.File) (*os.File, error) {
	if t.resends() {
		return upgrade.Dup(device)
	}
	return kernel.Clone(device)
}

// floor is above the IDs of all processes that have crashed.
func (t *terms) floor() uint64 { return t.Crashes << floorBits }

// recoverTerms returns those of the process that follows a crash.
func recoverTerms(old *ledger.Ledger) terms {
	t := slices.Collect(ledger.All[terms](old))[0]
	t.Crashes++
	return t
}

func recoverState(old *ledger.Ledger, t *terms, c *client.Client, k *client.Locker) (*state, *openfile.Recovery) {
	r := openfile.NewRecovery(old, t.floor(), c.Recover(old, t.floor(), k))
	return &state{Paths: pathfs.Recover(r), Trees: treefs.Recover(r), Dirs: opendir.Recover(old), Numbers: fileattr.RecoverNumbers(old)}, r
}

// recover is restore after a crash.
func (i *inheritance) recover(life context.Context, c *client.Client) (*fileSystem, error) {
	old, err := ledger.Open(i.files[ledgerFile])
	if err != nil {
		return nil, fmt.Errorf("recover from the crash: %w", err)
	}
	defer old.Close()
	fs := i.reassemble(life, recoverTerms(old))
	s, r := recoverState(old, &fs.terms, c, fs.locker)
	i.handover = r.Handover
	fs.restore(s, carrier{r.Handover})
	open := fs.Files.ByID()
	dispatch.RestoreLocks(fs.State, locktable.Recover(old, func(handle uint64) bool { return open[handle] != nil }, r.Lost))
	fs.Locks.Reconcile(old)
	fs.crash = &inflight.Crash{Opened: r.Opened, DropName: func(dir uint64, name string) {
		fs.Req.FollowUp(func() { _ = fs.Kernel.EntryNotify(dir, name) }) // fails if it has forgotten it
	}}
	for _, p := range r.Lost {
		i.log.ErrorContext(life, "the crash has lost what was written to a file and not closed or synced; its writer gets EIO", "path", p)
	}
	return fs, nil
}
