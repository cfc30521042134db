package fuse

import (
	"net/url"
	"path"
	"path/filepath"
	"strings"

	"millrace/internal/mountinfo"
)

const (
	fsSubtype = "millrace"
	fsType    = "fuse." + fsSubtype
	scheme    = "millrace"
)

func isOurs(m mountinfo.Entry) bool { return m.Type == fsType }

// sourceOf returns the first column of the mount table for a mount: where the
// masters are, and the path of the namespace that is mounted.
func sourceOf(masters []string, root string) string {
	u := url.URL{Scheme: scheme, Host: strings.Join(masters, ","), Path: root}
	return u.String()
}

func parseSource(source string) (masters []string, root string, ok bool) {
	rest, ok := strings.CutPrefix(source, scheme+"://")
	if !ok {
		return nil, "", false
	}
	hosts, escaped, found := strings.Cut(rest, "/")
	root, err := url.PathUnescape("/" + escaped)
	if !found || err != nil {
		return nil, "", false
	}
	if hosts != "" {
		masters = strings.Split(hosts, ",")
	}
	return masters, path.Clean(root), true
}

// Place is where a path of this host lies in a cluster's namespace.
type Place struct {
	MountPoint string
	Path       string   // in the namespace
	Masters    []string // gRPC addresses; empty if the mount does not tell
	UID        int      // of the user who mounted it
}

// Lookup maps a path below a Millrace mount of this host to the namespace. It
// reads the mount table and asks no mount, so that it works on a dead one
// too; ok is false if the path is not below one.
func Lookup(name string) (p Place, ok bool) {
	name, err := filepath.Abs(name)
	if err != nil {
		return Place{}, false
	}
	all, err := mountinfo.Read()
	if err != nil {
		return Place{}, false
	}
	if p, ok = place(all, name); ok {
		return p, true
	}
	// A symbolic link may lead there: resolve the directory, for the name
	// itself need not exist.
	dir, err := filepath.EvalSymlinks(filepath.Dir(name))
	if err != nil {
		return Place{}, false
	}
	if p, ok = place(all, filepath.Join(dir, filepath.Base(name))); ok {
		return p, true
	}
	if name, err = filepath.EvalSymlinks(name); err != nil {
		return Place{}, false
	}
	return place(all, name)
}

func place(all mountinfo.Table, name string) (Place, bool) {
	i, rest := all.Covering(name)
	if i < 0 || !isOurs(all[i]) {
		return Place{}, false
	}
	m := all[i]
	masters, root, ok := parseSource(m.Source)
	if !ok {
		return Place{}, false
	}
	// m.Root differs from "/" for a bind mount of a directory of the mount.
	return Place{MountPoint: m.Point, Path: path.Join(root, m.Root, rest), Masters: masters, UID: m.UID}, true
}

// Places returns the Millrace mounts of this host, also dead ones, in the
// order in which they were made.
func Places() ([]Place, error) {
	all, err := mountinfo.Read()
	if err != nil {
		return nil, err
	}
	var found []Place
	for _, m := range all {
		if p, ok := place(all, m.Point); ok && isOurs(m) && p.MountPoint == m.Point {
			found = append(found, p)
		}
	}
	return found, nil
}
