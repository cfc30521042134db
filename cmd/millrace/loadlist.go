package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"millrace/block"
	"millrace/client"
	"millrace/fuse"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/pathlist"
	"millrace/internal/ufskind"
)

// loadList is the lines of the lists of one load. A line names a path of the namespace,
// also as a millrace:// URL, one below a FUSE mount of this host, or the URI of an object
// of a bound under-store.
type loadList struct {
	lines   []listLine
	bytes   int
	base    string               // of relative paths; "": the working directory
	columns []string             // as --column gives them
	byPath  map[string]*listLine // made for the first failure

	mounts []fuse.Place          // of this host
	dirs   map[string]fuse.Place // where directories of the host lie; the zero value: on no mount
	first  fuse.Place            // of the first line that is on a mount, which says what cluster is meant
}

type listLine struct {
	pathlist.Line

	file string
}

func (l *listLine) where() string {
	return fmt.Sprintf("%s, line %d", strings.TrimSuffix(l.file+", "+l.Part, ", "), l.Number)
}

// listFlags say which lists a load has, and how to read them.
type listFlags struct {
	from, columns []string
	base          string
}

// readLists reads the lists that the flags name.
func readLists(ctx context.Context, f listFlags, files *listFiles) (*loadList, error) {
	l := &loadList{dirs: make(map[string]fuse.Place), base: f.base, columns: f.columns}
	l.mounts, _ = fuse.Places() // without a table of mounts, no path is on one
	for _, name := range f.from {
		if err := l.read(ctx, name, files); err != nil {
			return nil, errs.Wrap(err, "read list", listName(name))
		}
	}
	return l, nil
}

func listName(name string) string {
	if name == "-" {
		return "standard input"
	}
	return withoutSecrets(name)
}

func (l *loadList) read(ctx context.Context, name string, files *listFiles) error {
	r, err := files.open(ctx, name)
	if err != nil {
		return err
	}
	defer r.Close()
	shown := listName(name)
	return pathlist.Read(r, pathlist.Options{
		Columns: l.columns, HasBase: l.base != "", Exists: func(p string) bool { return onMount(l.belowBase(p)) },
		Open: func(bucket, key string) (io.ReadCloser, error) { return files.openPart(ctx, name, bucket, key) },
	}, func(line pathlist.Line) error {
		if line.Err == nil && l.base != "" && (line.Key || !pathlist.IsAbs(line.Path)) {
			line.Path, line.Key = l.belowBase(line.Path), false
		}
		if l.bytes += len(line.Path); l.bytes > client.MaxLoadBytes || len(l.lines) == client.MaxLoadPaths {
			return fmt.Errorf("more than %s paths, or %s of them: split it, or name directories", countText(client.MaxLoadPaths), sizeText(client.MaxLoadBytes))
		}
		if line.Err == nil && len(l.mounts) > 0 && !line.Key && !isURI(line.Path) {
			line.Path, line.Err = l.fromHost(line.Path)
		}
		l.lines = append(l.lines, listLine{line, shown})
		return nil
	})
}

func (l *loadList) belowBase(p string) string {
	if l.base == "" {
		return p
	}
	return strings.TrimSuffix(l.base, "/") + "/" + p
}

// onMount reports whether p is below a FUSE mount, and exists.
func onMount(p string) bool {
	if _, ok := fuse.Lookup(p); !ok {
		return false
	}
	_, err := os.Lstat(p)
	return err == nil
}

func isURI(p string) bool {
	scheme, _, ok := strings.Cut(p, "://")
	return ok && !strings.Contains(scheme, "/")
}

// fromHost returns the path in the namespace of one that is on a FUSE mount, and any other
// as it is. The table of mounts is looked through once for each directory.
func (l *loadList) fromHost(p string) (string, error) {
	dir, name := path.Split(path.Clean(p))
	if name == ".." || slices.ContainsFunc(l.mounts, func(m fuse.Place) bool { return path.Base(m.MountPoint) == name }) {
		dir, name = p, "" // it may be on another mount than its directory
	}
	place, known := l.dirs[dir]
	if !known {
		place, _ = fuse.Lookup(dir)
		l.dirs[dir] = place
	}
	switch {
	case place.MountPoint == "":
		return p, nil
	case l.first.MountPoint == "":
		l.first = place
	case len(place.Masters) > 0 && !slices.ContainsFunc(place.Masters, func(m string) bool { return slices.Contains(l.first.Masters, m) }):
		return p, fmt.Errorf("its mount has other masters than %s: run a separate load for each cluster", l.first.MountPoint)
	}
	return path.Join(place.Path, name), nil
}

// mountPoint returns what tells connect the cluster of the list, if anything does.
func (l *loadList) mountPoint() []*string {
	if l.first.MountPoint == "" {
		return nil
	}
	return []*string{new(l.first.MountPoint)}
}

// resolve returns the paths of the namespace that the lines name. It leaves the reason in
// each line that names none.
func (l *loadList) resolve(ctx context.Context, cl *client.Client) (paths []string, err error) {
	if len(l.lines) == 0 {
		return nil, nil
	}
	bound, err := cl.ListUFS(ctx)
	if err != nil {
		return nil, err
	}
	bucket := onlyBucket(bound)
	for i := range l.lines {
		line := &l.lines[i]
		if line.Err == nil && line.Key {
			if bucket == "" {
				return nil, fmt.Errorf("%s does not name its bucket, and this cluster has several or none: add --base s3://BUCKET", line.file)
			}
			line.Path = bucket + line.Path
		}
		if line.Err == nil {
			line.Path, line.Err = inNamespace(line.Path, bound)
		}
		line.Heading = line.Heading && (line.Err != nil || isMissing(ctx, cl, line.Path))
		if line.Err == nil && !line.Heading {
			paths = append(paths, line.Path)
		}
	}
	l.lines = slices.DeleteFunc(l.lines, func(line listLine) bool { return line.Heading })
	return paths, l.checkPlain(ctx, cl)
}

// onlyBucket returns "s3://BUCKET/" if exactly one bucket is bound, in whole or in parts.
func onlyBucket(bound []client.UFSMount) (uri string) {
	for _, m := range bound {
		if kind := ufskind.Of(m.URI); kind.S3API {
			name, _ := ufskind.Split(m.URI)
			if uri != "" && uri != kind.URI(name, "") {
				return ""
			}
			uri = kind.URI(name, "")
		}
	}
	return uri
}

// plainProbes is how many lines checkPlain looks up, spread over the list.
const plainProbes = 8

// checkPlain refuses a table without a header whose rows were taken for paths. Since names
// may have commas and blanks, only the cluster can tell: each line has a separator, none of
// those tried exists, and one is a path up to its separator.
func (l *loadList) checkPlain(ctx context.Context, cl *client.Client) (refusal error) {
	const separators = ",;\t|"
	if len(l.columns) > 0 || slices.ContainsFunc(l.lines, func(line listLine) bool { return !strings.ContainsAny(line.Path, separators+" ") }) {
		return nil
	}
	probes := min(plainProbes, len(l.lines))
	for i := range probes {
		line := &l.lines[i*len(l.lines)/probes]
		if line.Err != nil {
			continue
		}
		if !isMissing(ctx, cl, line.Path) {
			return nil
		}
		end := strings.IndexAny(line.Path, separators)
		if end < 0 {
			end = strings.IndexByte(line.Path, ' ')
		}
		e, err := cl.Stat(ctx, strings.TrimRight(line.Path[:end], `" `), client.StatOptions{})
		if refusal == nil && err == nil && (!e.Dir || !strings.Contains(line.Path[end:], "/")) {
			refusal = fmt.Errorf("%s: %.200q does not exist, but %q does: for a table without a header, add --column 1", line.where(), line.Path, e.Path)
		}
	}
	return refusal
}

func isMissing(ctx context.Context, cl *client.Client, p string) bool {
	_, err := cl.Stat(ctx, p, client.StatOptions{})
	return errors.Is(err, errs.NotFound)
}

// report names the first lines that have no path, up to limit for each reason, counts the
// others, and returns how many there are in all.
func (l *loadList) report(limit int64, say func(string)) (bad int64) {
	var reasons []string
	counts := map[string]int64{}
	for i := range l.lines {
		line := &l.lines[i]
		if line.Err == nil {
			continue
		}
		bad++
		reason := line.Err.Error()
		if counts[reason]++; counts[reason] <= limit {
			say(fmt.Sprintf("%s: %.200s: %s", line.where(), withoutSecrets(line.Path), reason))
		} else if counts[reason] == limit+1 {
			reasons = append(reasons, reason)
		}
	}
	for _, reason := range reasons {
		short, _, _ := strings.Cut(reason, ":")
		say(fmt.Sprintf("the same for %s: %s", plural(counts[reason]-limit, "more line", "more lines"), short))
	}
	return bad
}

// inNamespace returns the clean path that a line names, or the line and why it names none.
func inNamespace(p string, bound []client.UFSMount) (string, error) {
	if rest, ok := strings.CutPrefix(p, "millrace://"); ok && rest != "" { // as the Python package reads it
		p = "/" + rest
	} else if isURI(p) {
		at, ok := boundAt(p, bound)
		if !ok {
			return p, errors.New("it is in no under-store of this cluster; see `millrace ufs ls`")
		}
		p = at
	}
	switch {
	case p[0] != '/':
		return p, errors.New("it is relative, and not below a FUSE mount: want one path a line, starting with a slash, or its directory in --base")
	case len(p) > block.MaxPathLength || strings.ContainsRune(p, 0):
		return p, fmt.Errorf("a path has at most %d bytes, none of them zero", block.MaxPathLength)
	}
	p = path.Clean(p)
	if !slices.ContainsFunc(bound, func(m client.UFSMount) bool { return nspath.Within(p, m.Path) || nspath.Within(m.Path, p) }) {
		return p, errors.New("no under-store is bound there, and it is not below a FUSE mount; see `millrace ufs ls`")
	}
	return p, nil
}

// boundAt returns the path of an object in the innermost under-store that has it.
func boundAt(uri string, bound []client.UFSMount) (p string, ok bool) {
	if key, hadoop := strings.CutPrefix(uri, "s3a://"); hadoop {
		uri = "s3://" + key
	}
	longest := 0
	for _, m := range bound {
		if root := strings.TrimSuffix(m.URI, "/"); nspath.Within(uri, root) && len(root) > longest {
			p, longest = m.Path+nspath.Clean(uri[len(root):]), len(root)
		}
	}
	return p, longest > 0
}

// withoutSecrets cuts from a URI what may be a password or a signature.
func withoutSecrets(uri string) string {
	scheme, rest, ok := strings.Cut(uri, "://")
	if !ok {
		return uri
	}
	rest, _, _ = strings.Cut(rest, "?")
	return scheme + "://" + rest[strings.LastIndexByte(rest, '@')+1:]
}

// origin says in which line a path stood, to follow a message about it; "" if in none.
func (l *loadList) origin(p string) string {
	if l == nil {
		return ""
	}
	if l.byPath == nil {
		l.byPath = make(map[string]*listLine, len(l.lines))
		for i := range slices.Backward(l.lines) {
			l.byPath[l.lines[i].Path] = &l.lines[i]
		}
	}
	if line := l.byPath[p]; line != nil {
		return " (" + oneLine(line.where()) + ")"
	}
	return ""
}
