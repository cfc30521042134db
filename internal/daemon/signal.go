package daemon

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"
)

// SignalError is the cause of a context that a signal ended.
type SignalError struct{ Signal os.Signal }

// Error names the signal.
func (e SignalError) Error() string { return fmt.Sprintf("stopped by signal: %s", e.Signal) }

// OutliveHangup ignores SIGHUP if the process has no controlling terminal: a service gets that
// signal when logs are rotated, and must keep running. With a terminal, SIGHUP means that it
// was closed, and still ends the process.
func OutliveHangup() {
	if tty, err := os.Open("/dev/tty"); err == nil {
		_ = tty.Close()
		return
	}
	signal.Ignore(syscall.SIGHUP)
}

// debounce is for how long signals count as one.
const debounce = 200 * time.Millisecond

type secondSignalKey struct{}

// OnSecondSignal has f called before a second signal ends the process, until the returned function
// is called. ctx stems from Signals. There is one f at a time, and it must not block.
func OnSecondSignal(ctx context.Context, f func()) (remove func()) {
	last, ok := ctx.Value(secondSignalKey{}).(*atomic.Pointer[func()])
	if !ok {
		return func() {}
	}
	last.Store(&f)
	return func() { last.Store(nil) }
}

// Signals returns a context that ends at the first SIGTERM, SIGINT or SIGHUP, with a
// SignalError as its cause. A second one calls exit with 128 plus the
// signal's number: whoever sends two does not want to wait. Those that come at the
// same moment are one: timeout(1), for one, sends its signal to the process and then
// to the group that it is in. The returned function ends the watching and must be
// called.
func Signals(ctx context.Context, exit func(int)) (context.Context, func()) {
	var last atomic.Pointer[func()]
	ctx, cancel := context.WithCancelCause(context.WithValue(ctx, secondSignalKey{}, &last))
	ch := make(chan os.Signal, 2)
	signal.Notify(ch, syscall.SIGTERM, syscall.SIGINT)
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signal.Notify(ch, syscall.SIGHUP)
	}
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		var first time.Time
		for {
			select {
			case s := <-ch:
				if first.IsZero() {
					first = time.Now()
					cancel(SignalError{s})
				}
				if time.Since(first) < debounce {
					continue
				}
				code := 1
				if s, ok := s.(syscall.Signal); ok {
					code = 128 + int(s)
				}
				if f := last.Load(); f != nil {
					(*f)()
				}
				exit(code)
				return
			case <-quit:
				return
			}
		}
	}()
	return ctx, func() {
		signal.Stop(ch)
		close(quit)
		<-done
		cancel(nil)
	}
}
