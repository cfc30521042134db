package fuse

import (
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"os"
	"time"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
	"millrace/internal/upgrade"
	"millrace/internal/wait"
)

const (
	// Requests are held back until those under way have ended. Since these may wait for one that is held, or for the
	// cluster, each hold has a limit, which doubles from firstHold to lastHold. Programs continue in between.
	firstHold, lastHold = 25 * time.Millisecond, 8 * time.Second
	// prepareTimeout bounds the preparation before the first hold, and prepareInHold is what a hold adds for it.
	prepareTimeout, prepareInHold = 30 * time.Second, 300 * time.Millisecond
	// saveTimeout bounds the wait for savepoints, which holds up their writers.
	saveTimeout = 500 * time.Millisecond
)

// Suspend stops a mount that is Ready between requests, and closes its client, which must be of ClientOf. It returns
// the files with which another process can Resume, and since when programs wait. They do until then, or until all
// copies of the files are closed. Run then leaves the mount in place. After an error the mount continues, unless
// there was no memory for its state.
func (m *Mount) Suspend(ctx context.Context) (files []*os.File, since time.Time, err error) {
	r := m.running
	c, ok := m.client.(sdk)
	switch {
	case !ok || r == nil:
		return nil, since, errs.Errorf(errs.Invalid, "the mount is not running on a client of the SDK")
	case !r.fs.terms.resends():
		return nil, since, errs.Errorf(errs.Unsupported, "this kernel cannot resend requests to another process").WithHint("use Linux 6.9 or newer, or unmount and mount again")
	case !r.ending.TryLock():
		return nil, since, errs.Errorf(errs.Busy, "the mount is ending")
	}
	defer r.ending.Unlock()
	files = make([]*os.File, ownFiles)
	files[deviceFile], err = kernel.DeviceOf(r.server).Copy()
	for i := clientFile; i < ownFiles && err == nil; i++ {
		files[i], err = upgrade.MemoryFile()
	}
	if err == nil {
		since, err = r.fs.drain(ctx, c.Client)
	}
	if err == nil {
		if files, err = r.save(c.Client, files, since); err != nil {
			r.lost = errors.Join(err, detach(ctx, r.fs.terms.Point))
		}
	}
	if err != nil {
		upgrade.Files{"": files}.Close()
		return nil, since, err
	}
	r.suspended = true
	return files, since, nil
}

// drain returns when the gate is held and idle, and since when it is held.
func (fs *fileSystem) drain(ctx context.Context, c *client.Client) (since time.Time, err error) {
	if err := fs.prepareHandover(ctx, c, prepareTimeout); err != nil {
		return since, err
	}
	for limit := firstHold; ; limit *= 2 {
		since = time.Now()
		fs.Req.Gate.Hold()
		bound, cancel := context.WithTimeout(ctx, limit)
		if err = errSlowCalls; fs.Req.Gate.AwaitIdle(bound) {
			err = cmp.Or(fs.Locks.CheckHandover(), fs.prepareHandover(ctx, c, limit+prepareInHold))
		}
		if cancel(); err == nil {
			return since, nil
		}
		fs.Retries.Restore(fs.Retries.Save(since)) // the hold does not count against them
		if fs.Req.Gate.Open(); 2*limit > lastHold || wait.For(ctx, limit) != nil {
			return since, err
		}
	}
}

var errSlowCalls error = errs.Errorf(errs.Busy, "calls of programs are waiting for the cluster or an under-store").WithHint("the mount continues; try again when they have ended")

// prepareHandover ends what writers and listings have under way. After a timeout that continues, as a request would.
func (fs *fileSystem) prepareHandover(ctx context.Context, c *client.Client, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	done := make(chan error, 1)
	fs.Req.FollowUp(func() {
		saving, cancel := context.WithTimeout(ctx, min(timeout/2, saveTimeout))
		defer cancel()
		done <- cmp.Or(c.PrepareHandover(saving), fs.Dirs.PrepareHandover(ctx))
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return errSlowCalls
	}
}

// save ends the server of a drained mount, writes the state, and adds the client's descriptors to the files.
func (r *running) save(c *client.Client, files []*os.File, held time.Time) ([]*os.File, error) {
	r.fs.Req.Gate.Shut()
	if err := kernel.Detach(r.server, files[deviceFile]); err != nil {
		return files, err
	}
	h := c.Suspend(r.fs.locker)
	err := errors.Join(r.fs.save(carrier{h}, held).encode(gob.NewEncoder(files[stateFile])), h.Encode(gob.NewEncoder(files[clientFile])))
	return append(files, h.Descriptors...), err
}
