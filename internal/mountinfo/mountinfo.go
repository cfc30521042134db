// Package mountinfo reads the mount table of this process; see proc_pid_mountinfo(5). It never
// touches a mount, so it also works on those that are dead or hang.
package mountinfo

import (
	"os"
	"slices"
	"strconv"
	"strings"

	"millrace/internal/nspath"
)

// Entry is one mount.
type Entry struct {
	Major, Minor uint32 // of the device number
	Root         string // the path within the file system that is mounted
	Point        string // where it is mounted
	Type         string
	Source       string
	UID          int // of the user who made a FUSE mount
}

// Table lists mounts in the kernel's order: of two on one mount point, the later is visible.
type Table []Entry

// Read returns the mounts of this process's mount namespace.
func Read() (Table, error) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	return Parse(string(text)), nil
}

// Parse reads the text of a mount table, and skips malformed lines.
func Parse(text string) (t Table) {
	for line := range strings.Lines(text) {
		if m, ok := parseLine(line); ok {
			t = append(t, m)
		}
	}
	return t
}

// At returns the mount that is visible at a mount point, and whether there is one.
func (t Table) At(point string) (Entry, bool) {
	for _, m := range slices.Backward(t) {
		if m.Point == point {
			return m, true
		}
	}
	return Entry{}, false
}

// Covering returns the index of the mount that holds name, or -1, and the rest of name below its
// mount point. name must be absolute, clean and free of symbolic links.
func (t Table) Covering(name string) (index int, rest string) {
	index = -1
	for i, m := range t {
		if r, ok := nspath.Rel(name, m.Point); ok && (index < 0 || len(m.Point) >= len(t[index].Point)) {
			index, rest = i, r
		}
	}
	return index, rest
}

// parseLine reads a line; ok is false for one that is not well formed.
func parseLine(line string) (m Entry, ok bool) {
	head, tail, found := strings.Cut(line, " - ")
	if !found {
		return Entry{}, false
	}
	h, t := strings.Fields(head), strings.Fields(tail)
	if len(h) < 6 || len(t) < 2 {
		return Entry{}, false
	}
	majorText, minorText, _ := strings.Cut(h[2], ":")
	major, err1 := strconv.ParseUint(majorText, 10, 32)
	minor, err2 := strconv.ParseUint(minorText, 10, 32)
	if err1 != nil || err2 != nil {
		return Entry{}, false
	}
	m = Entry{
		Major: uint32(major), Minor: uint32(minor),
		Root: unescape(h[3]), Point: unescape(h[4]),
		Type: unescape(t[0]), Source: unescape(t[1]),
	}
	for option := range strings.SplitSeq(t[len(t)-1], ",") {
		if text, ok := strings.CutPrefix(option, "user_id="); ok {
			m.UID, _ = strconv.Atoi(text) // the kernel writes a number
		}
	}
	return m, true
}

// unescape undoes the kernel's octal escapes: \040 is a space.
func unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if v, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(v))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}
