package openfile

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/packtime"
	"millrace/internal/errs"
)

// Reason is why an open went one way or the other; a metric's label.
type Reason string

// The reasons. All but the first are of the copy mode.
const (
	PassedOn     Reason = "complete"      // by passthrough: the file is wholly here
	SwitchedOff  Reason = "switched_off"  // by the option
	NotOffered   Reason = "not_offered"   // by this kernel, to this process, or for this file system
	NotCached    Reason = "not_cached"    // not wholly, on this host
	NoDescriptor Reason = "no_descriptor" // the worker gives none, or nobody could be asked
	NotAlone     Reason = "not_alone"     // the local file holds more than this version
	OpenBefore   Reason = "open_before"   // somebody has it open in the copy mode
	Empty        Reason = "empty"
	Following    Reason = "following" // a mount may change the file in place, or a lock may move the descriptor
	Unasked      Reason = "no_open"   // by the option: the kernel tells of no opens
)

// reasons are those of opens in the copy mode.
func reasons() []Reason {
	return []Reason{SwitchedOff, NotOffered, NotCached, NoDescriptor, NotAlone, OpenBefore, Empty, Following, Unasked}
}

// Passthrough hands an open file whose bytes are all in a local file to the kernel as that file. The
// kernel then serves every read and mapping itself.
type Passthrough struct {
	kernel *kernel.Conn
	log    *slog.Logger
	epoch  packtime.Epoch

	// off is why nothing is passed through; nil if files are.
	off atomic.Pointer[Reason]
	// silentUntil is the moment until which no descriptors are asked for, since a worker
	// did not answer.
	silentUntil atomic.Int64
}

// Backing is a local file that the kernel has for a node. The zero value stands for the copy mode.
type Backing struct {
	id   int32
	file Descriptor // nil if another process has registered it
}

// IsSet reports whether the node is passed through.
func (b Backing) IsSet() bool { return b.id != 0 }

// Begin turns passthrough on if the kernel has it, which is connected by now.
func (p *Passthrough) Begin() {
	p.off.Store(nil)
	if !p.kernel.Has(gofuse.CAP_PASSTHROUGH) {
		p.disable(noPassthrough)
	}
}

// Off returns why nothing is passed through; it is empty if files are.
func (p *Passthrough) Off() Reason {
	if why := p.off.Load(); why != nil {
		return *why
	}
	return ""
}

// DescriptorPause is how long no descriptor is asked for when a worker did not
// answer: one that hangs must not delay who wants what it may not even have.
const DescriptorPause = time.Second

// Descriptor returns the local file of a version, if it can back a node. With
// fill, a small one that is not cached is fetched first.
func (p *Passthrough) Descriptor(ctx context.Context, e *client.Entry, file File, fill bool) (Descriptor, Reason) {
	if e.Size == 0 {
		return nil, Empty
	}
	d, err := p.ask(ctx, file, fill)
	switch kind := errs.KindOf(err); {
	case kind == errs.NotCached:
		return nil, NotCached
	case err != nil:
		return nil, NoDescriptor
	case !alone(d, e.Size):
		_ = d.Close() // nothing was written
		return nil, NotAlone
	}
	return d, PassedOn
}

// ask asks for the local file of an open file, unless a worker hangs.
func (p *Passthrough) ask(ctx context.Context, file File, fill bool) (Descriptor, error) {
	if int64(p.epoch.Moment(time.Now())) < p.silentUntil.Load() {
		return nil, errs.E(errs.Unavailable, "", "", errors.New("a worker was silent a moment ago"))
	}
	d, err := file.Descriptor(ctx, fill)
	if err != nil && errs.KindOf(err) == errs.Timeout && ctx.Err() == nil {
		p.silentUntil.Store(int64(p.epoch.Moment(time.Now().Add(DescriptorPause))))
	}
	return d, err
}

// alone reports whether a local file is a version and nothing else: the kernel
// shows all of it, from its start to its end.
func alone(d Descriptor, size int64) bool {
	base, length := d.Extent()
	var st unix.Stat_t
	return base == 0 && length == size && unix.Fstat(d.FD(), &st) == nil && st.Size == size
}

// Register gives a local file to the kernel; the result owns it. If the kernel refuses it, the result
// is zero and why says so.
func (p *Passthrough) Register(d Descriptor, why *Reason) Backing {
	id, errno := p.kernel.RegisterBackingFd(&gofuse.BackingMap{Fd: int32(d.FD())})
	if errno == 0 {
		return Backing{id, d}
	}
	cause := refusedFor(errno)
	if cause == "" { // it is about this one file
		p.log.Debug("register a backing file", slog.Any("error", errno))
		*why = NoDescriptor
		return Backing{}
	}
	*why = NotOffered
	p.disable(cause, slog.Any("error", errno))
	return Backing{}
}

// Release ends a backing, which may be zero, after the last RELEASE of its node. Keeping it registered
// would save two ioctls, but then files that are recalled would have to be taken from the kernel's nodes, too.
func (p *Passthrough) Release(b Backing) {
	if !b.IsSet() {
		return
	}
	if errno := p.kernel.UnregisterBackingFd(b.id); errno != 0 {
		p.log.Debug("unregister a backing file", slog.Any("error", errno))
	}
	if b.file != nil {
		_ = b.file.Close() // nothing was written
	}
}

// refusedFor says what it is about the kernel, this process or the cache that
// makes passthrough impossible; nothing if another file may do.
func refusedFor(errno syscall.Errno) string {
	switch errno {
	case unix.EPERM:
		return "FUSE passthrough needs CAP_SYS_ADMIN"
	case unix.EOPNOTSUPP, unix.ENOTTY, unix.EINVAL, unix.ENOSYS:
		return noPassthrough
	case unix.ELOOP:
		return "the cache directory is on a file system that is stacked on another"
	default:
		return ""
	}
}

const noPassthrough = "this kernel has no FUSE passthrough"

// disable ends passthrough for this mount, and says so once.
func (p *Passthrough) disable(cause string, more ...any) {
	why := NotOffered
	if p.off.CompareAndSwap(nil, &why) {
		p.log.With(more...).Info("cached files are not handed to the kernel, which would be faster: reads are copied", slog.String("cause", cause))
	}
}
