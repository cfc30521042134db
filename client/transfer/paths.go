package transfer

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"strings"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
)

// pageSize is how many entries of a directory are listed before they are handled. The
// listing is closed meanwhile, because handling them changes the directory.
const pageSize = 10_000

// isTree reports whether e is a directory, and not a link to one.
func isTree(e *client.Entry) bool { return e.Dir && !e.IsLink() }

// leavesTree reports whether a relative link at rel, a path within a tree, leads out of it. Its copy would be broken.
func leavesTree(rel, target string) bool {
	return !path.IsAbs(target) && !filepath.IsLocal(path.Join(path.Dir(rel), target))
}

// eachChild runs do as a task for each entry of a directory.
func (r *run) eachChild(ctx context.Context, dir string, do func(*client.Entry) error) error {
	return r.eachPage(ctx, dir, func(page []*client.Entry) []*client.Entry { return page }, do)
}

// eachPage is eachChild, but passes each page of the listing through filter first.
func (r *run) eachPage(ctx context.Context, dir string, filter func([]*client.Entry) []*client.Entry, do func(*client.Entry) error) error {
	return r.runAll(ctx, func(yield func(task) bool) {
		o := client.ListOptions{Limit: pageSize, LeftOut: r.leftOut, WithTickets: r.op == opGet}
		for {
			var page []*client.Entry
			for e, err := range r.client.List(ctx, dir, o) {
				if errors.Is(err, errs.NotFound) && r.op != opGet { // in S3 it may go with its last file
					return
				}
				if err != nil {
					yield(failedTask(err))
					return
				}
				page = append(page, e)
				if o.After = e.Path; e.Dir {
					o.After += "/"
				}
			}
			for _, e := range filter(page) {
				if !yield(task{isTree(e), func() error { return do(e) }}) {
					return
				}
			}
			if len(page) < pageSize {
				return
			}
		}
	})
}

// isDirectory reports whether p exists and is a directory.
func (r *run) isDirectory(ctx context.Context, p string) (bool, error) {
	e, err := r.client.Stat(ctx, p, client.StatOptions{})
	if errors.Is(err, errs.NotFound) {
		return false, nil
	}
	return err == nil && e.Dir, err
}

// mountOf returns the innermost under-store mount of a path.
func mountOf(mounts []client.UFSMount, p string) (at client.UFSMount) {
	for _, m := range mounts {
		if nspath.Within(p, m.Path) && len(m.Path) > len(at.Path) {
			at = m
		}
	}
	return at
}

// uriOf returns the under-store URI of a path. Two paths may have the same URI.
func uriOf(mounts []client.UFSMount, p string) string {
	at := mountOf(mounts, p)
	if ufskind.Of(at.URI).Unique {
		return at.URI + p
	}
	return strings.TrimSuffix(at.URI, "/") + strings.TrimPrefix(p, strings.TrimSuffix(at.Path, "/"))
}

// CheckSources returns an error if two sources have the same base name, so that one would
// replace the other in the destination. Put and Move call it before they start.
func CheckSources(sources []string) error {
	seen := make(map[string]string)
	for _, src := range sources {
		if other, twice := seen[path.Base(src)]; twice {
			return errs.E(errs.Invalid, "", "", fmt.Errorf("%q and %q would get the same name", other, src))
		}
		seen[path.Base(src)] = src
	}
	return nil
}

// removeDir removes an empty directory, and counts it.
func (r *run) removeDir(ctx context.Context, dir string) error {
	err := ignoreNotFound(r.client.Remove(ctx, dir, client.RemoveOptions{Dir: true}))
	if err == nil {
		r.dirs.Add(1)
	}
	return err
}

func ignoreNotFound(err error) error {
	if errors.Is(err, errs.NotFound) {
		return nil
	}
	return err
}
