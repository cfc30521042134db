package main

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/client/transfer"
	"millrace/fuse"
)

// transferFlags adds the flags that put, mv and rm share.
func transferFlags(out *printer, c *cobra.Command, o *transfer.Options) {
	c.Flags().IntVar(&o.Parallel, "parallel", 8, "work on `N` files at once")
	out.outputFlag(c.Flags())
}

func checkParallel(n int) error {
	if n < 1 || n > 256 {
		return usagef("--parallel %d: want 1 to 256", n)
	}
	return nil
}

// change describes a run of put, mv or rm.
type change struct {
	past    string            // the verb of its summary: "copied"
	paths   []*string         // the arguments that are paths, as for connectToChange
	options *transfer.Options // gets the callbacks that show progress and failures
	run     func(*client.Client, progress) (transfer.Stats, error)
}

// runChange connects, runs the transfer with a progress display, and prints a summary.
func runChange(a *app, cmd *cobra.Command, ch change) error {
	if err := checkParallel(ch.options.Parallel); err != nil {
		return err
	}
	cl, err := a.connectToChange(cmd, ch.paths...)
	if err != nil {
		return err
	}
	f, p := a.failures(), a.progress(cmd.Name())
	restore := f.showAbove(p)
	ch.options.OnError, ch.options.OnLeftOut = f.add, f.skipped
	ch.options.OnProgress = func(stats transfer.Stats) { p.update(progressOf(stats, false)) }
	stats, err := ch.run(cl, p)
	p.update(progressOf(stats, false))
	restore()
	p.end()
	f.add(unreported(err))
	f.add(cl.Close())
	if a.output == "json" {
		f.add(a.json(changeResult{stats.Files, stats.Bytes, stats.Directories, stats.Skipped, f.leftOut, f.failed}))
	} else if stats.Files+stats.Directories+stats.Skipped > 0 {
		fmt.Fprintln(a.stderr, ch.past, summaryText(stats))
	}
	return f.end()
}

// changeResult is what -o json prints.
type changeResult struct {
	Files       int64 `json:"files"`
	Bytes       int64 `json:"bytes"`
	Directories int64 `json:"directories"`
	Skipped     int64 `json:"skipped"`
	LeftOut     int64 `json:"left_out"` // names that have no place in a tree of files
	Failed      int64 `json:"failed"`
}

// unreported returns the error of a transfer, unless it only sums up what OnError was given.
func unreported(err error) error {
	if errors.Is(err, transfer.ErrIncomplete) {
		return nil
	}
	return err
}

func progressOf(s transfer.Stats, final bool) progressState {
	return progressState{doneBytes: s.Bytes, totalBytes: s.TotalBytes, doneFiles: s.Files, totalFiles: s.TotalFiles, final: final}
}

func summaryText(s transfer.Stats) string {
	text := plural(s.Files, "file", "files") + ", " + sizeText(s.Bytes)
	if s.Directories > 0 {
		dirs := plural(s.Directories, "directory", "directories")
		if s.Files+s.Skipped == 0 {
			return dirs
		}
		text = dirs + " and " + text
	}
	if s.Skipped > 0 {
		text += "; " + plural(s.Skipped, "file was", "files were") + " there already"
	}
	return text
}

// trailingSlash returns the slash that a destination ends with, if any. Connecting cleans
// it away, but it tells that a directory is meant.
func trailingSlash(dst string) string {
	if strings.HasSuffix(dst, "/") {
		return "/"
	}
	return ""
}

// checkNames refuses arguments of rm and mv that connect would resolve to something that the user
// did not name.
func checkNames(args []string) error {
	for _, arg := range args {
		if base := path.Base(arg); base == "." || base == ".." {
			return usagef("%q: give the directory by its own name", arg)
		}
		name := filepath.Clean(arg)
		place, mounted := fuse.Lookup(name)
		if _, inside := fuse.Lookup(filepath.Dir(name)); mounted && !inside {
			if _, err := os.Readlink(name); err == nil {
				return usagef("%q is a link on this host; if you mean its target, give that path: %q", arg, place.Path)
			}
		}
	}
	return nil
}

// leavesALink reports whether ".." in a path of this host leads the kernel to another
// directory than the text suggests. The working directory may have been entered by a link, too.
func leavesALink(name string) bool {
	last := strings.LastIndex("/"+name+"/", "/../")
	if last < 0 {
		return false
	}
	above := name[:last+len("..")]
	byKernel, err := os.Stat(above)
	if err != nil {
		return false
	}
	text, _ := filepath.Abs(above) // a failure shows in the next step
	byText, err := os.Stat(text)
	return err != nil || !os.SameFile(byKernel, byText)
}
