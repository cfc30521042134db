package inflight

import (
	"runtime"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// enter passes the gate. If that is shut, it ends the goroutine, which is the one way to have go-fuse
// leave a request unanswered. The kernel then resends it to the successor.
func (s *Calls) enter() {
	if !s.gate.Enter() {
		runtime.Goexit()
	}
}

// SetLkw may wait for ever. So a hold interrupts it as a signal would, and it begins again.
func (w wrapper) SetLkw(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	for {
		again, c := false, newCall(lockOrder(in), cancel, &in.InHeader)
		status := w.do(c, func() gofuse.Status {
			holding, interrupt, done := w.gate.Holding(), make(chan struct{}), make(chan struct{})
			go func() {
				defer close(interrupt)
				select {
				case <-holding:
					again = true
				case <-cancel:
				case <-done:
				}
			}()
			status := w.RawFileSystem.SetLkw(interrupt, in)
			close(done)
			<-interrupt
			again = again && status == gofuse.EINTR
			return status
		})
		select {
		case <-cancel:
			return status
		default:
			if !again {
				return status
			}
		}
	}
}
