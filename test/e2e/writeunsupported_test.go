package e2e_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// TestLogExplainsWhatIsUnsupported: one line for each kind of call, about the first one.
func TestLogExplainsWhatIsUnsupported(t *testing.T) {
	t.Parallel()
	s := newSite(t, "s3")
	s.sh(`for d in first second; do
			mkdir $d; echo text > $d/f
			for call in "ln -s f $d/soft" "ln $d/f $d/hard" "mkfifo $d/pipe"; do if $call; then exit 1; fi; done
		done`)
	for _, d := range []string{"first", "second"} {
		s.fails(unix.Setxattr(s.path(d+"/f"), "user.color", nil, 0), unix.EOPNOTSUPP)
		s.fails(os.Rename(s.path(d), s.path("moved")), unix.EXDEV)
	}
	s.up.stop()
	log := strings.Split(s.up.Log(), "\n")
	for op, want := range map[string][]string{
		"symlink":            {"path=/first/soft", "no symbolic links", "EOPNOTSUPP"},
		"link":               {"path=/first/hard", "no hard links", "EPERM"},
		"mknod":              {"path=/first/pipe", "pipes", "EPERM"},
		"setxattr":           {"path=/first/f", "no extended attributes", "EOPNOTSUPP"},
		`"rename directory"`: {"path=/first", "cannot rename a directory", "EXDEV"},
	} {
		lines := slices.DeleteFunc(slices.Clone(log), func(l string) bool { return !strings.Contains(l, " op="+op+" ") })
		if len(lines) != 1 || slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(lines[0], text) }) {
			t.Errorf("of %s the log says %q, want one line with %q", op, lines, want)
		}
	}
}
