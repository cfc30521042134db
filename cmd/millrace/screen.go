package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// Control sequences of terminals.
const (
	enterScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l" // the second screen, without cursor and wrapping
	leaveScreen = "\x1b[?7h\x1b[?25h\x1b[?1049l"
	cursorHome  = "\x1b[H"
	clearLine   = "\x1b[K"
	clearBelow  = "\x1b[J"
)

// screen is a terminal that one command fills, and then leaves as it was.
type screen struct {
	out  *os.File
	quit func()
	keys sync.WaitGroup
}

// openScreen takes over the terminal out. quit must end ctx; the keys q and Ctrl-C call it.
func openScreen(ctx context.Context, in io.Reader, out io.Writer, quit func()) *screen {
	s := &screen{out: out.(*os.File), quit: quit}
	if f, ok := in.(*os.File); ok {
		fd := int(f.Fd())
		if before, err := term.MakeRaw(fd); err == nil {
			s.keys.Go(func() {
				awaitQuitKey(ctx, fd)
				_ = term.Restore(fd, before) // fails only if the terminal is gone
				quit()
			})
		}
	}
	fmt.Fprint(out, enterScreen)
	return s
}

// awaitQuitKey polls, since a read of a terminal cannot be canceled.
func awaitQuitKey(ctx context.Context, fd int) {
	const pollMillis = 100
	var keys [64]byte
	for ctx.Err() == nil {
		ready, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, pollMillis)
		if ready == 0 || errors.Is(err, unix.EINTR) {
			continue
		}
		if n, _ := unix.Read(fd, keys[:]); n <= 0 || bytes.ContainsAny(keys[:n], "qQ\x03\x04") {
			return
		}
	}
}

// draw replaces what the screen shows by as much of text as fits.
func (s *screen) draw(text string) error {
	_, rows, err := term.GetSize(int(s.out.Fd()))
	if err != nil {
		return err
	}
	lines, foot := strings.Split(text, "\n"), "q quits"
	if room := max(rows-1, 1); len(lines) > room {
		lines, foot = lines[:room], "q quits; a taller window shows more"
	}
	_, err = s.out.WriteString(cursorHome + strings.Join(append(lines, foot), clearLine+"\r\n") + clearBelow)
	return err
}

func (s *screen) close() {
	s.quit()
	s.keys.Wait()
	fmt.Fprint(s.out, leaveScreen)
}
