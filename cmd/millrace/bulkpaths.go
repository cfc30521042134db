package main

import (
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"
	"strings"

	"millrace/client"
	"millrace/fuse"
	"millrace/internal/errs"
)

// namesAtOnce is how much of a directory is listed before the work on it goes on. No
// stream stays open meanwhile, since the work changes what it would list.
const namesAtOnce = 10_000

// isTree tells a directory from a link to one, which rm and mv never follow.
func isTree(e *client.Entry) bool { return e.Dir && !e.IsLink() }

// eachChild calls do for all that is in a directory, as bulk.all does.
func (b *bulk) eachChild(ctx context.Context, dir string, do func(*client.Entry) error) error {
	return b.eachPart(ctx, dir, func(part []*client.Entry) []*client.Entry { return part }, do)
}

// eachPart is eachChild that shows each part of the listing to first, and leaves to do only
// the entries which that returns.
func (b *bulk) eachPart(ctx context.Context, dir string, first func([]*client.Entry) []*client.Entry, do func(*client.Entry) error) error {
	return b.all(ctx, func(yield func(task) bool) {
		o := client.ListOptions{Limit: namesAtOnce, LeftOut: b.leave}
		for {
			var part []*client.Entry
			for e, err := range b.s.List(ctx, dir, o) {
				if errors.Is(err, errs.NotFound) { // in S3 it may go with its last file
					return
				}
				if err != nil {
					yield(failedTask(err))
					return
				}
				part = append(part, e)
				if o.After = e.Path; e.Dir {
					o.After += "/"
				}
			}
			for _, e := range first(part) {
				if !yield(task{isTree(e), func() error { return do(e) }}) {
					return
				}
			}
			if len(part) < namesAtOnce {
				return
			}
		}
	})
}

// checkNames refuses arguments of rm and mv that app.connect would turn into the path of
// something that the user did not name.
func checkNames(args []string) error {
	for _, arg := range args {
		if base := path.Base(arg); base == "." || base == ".." {
			return usagef("%q: give the directory by its own name", arg)
		}
		name := filepath.Clean(arg)
		place, mounted := fuse.Lookup(name)
		if _, inside := fuse.Lookup(filepath.Dir(name)); mounted && !inside {
			if _, err := os.Readlink(name); err == nil {
				return usagef("%q is a link on this host; if you mean what it leads to, give that path: %q", arg, place.Path)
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

// isDirectory reports whether a destination is one. It need not exist.
func (b *bulk) isDirectory(ctx context.Context, p string) (bool, error) {
	e, err := b.s.Stat(ctx, p, client.StatOptions{})
	if errors.Is(err, errs.NotFound) {
		return false, nil
	}
	return err == nil && e.Dir, err
}

// uriOf returns where a path is in its under-store. Two paths may have the same URI.
func uriOf(mounts []client.UFSMount, p string) string {
	var at client.UFSMount
	for _, m := range mounts {
		if atOrBelow(p, m.Path) && len(m.Path) > len(at.Path) {
			at = m
		}
	}
	return strings.TrimSuffix(at.URI, "/") + strings.TrimPrefix(p, strings.TrimSuffix(at.Path, "/"))
}

// distinctNames refuses sources of which one would replace the other in a directory.
func distinctNames(sources []string) error {
	seen := make(map[string]string)
	for _, src := range sources {
		if other, twice := seen[path.Base(src)]; twice {
			return usagef("%q and %q would get the same name", other, src)
		}
		seen[path.Base(src)] = src
	}
	return nil
}
