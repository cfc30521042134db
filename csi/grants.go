package csi

import (
	"context"
	"path"
	"slices"
	"strings"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// AllNamespaces is the key of the Grants that every Kubernetes namespace has.
const AllNamespaces = "*"

// Grants say, by Kubernetes namespace, what pods may mount without a volume of their own: as an
// inline volume, or by a shared storage class.
type Grants map[string][]access.Grant

// Add adds a grant that is written as NAMESPACE:LEVEL:PATH.
func (g Grants) Add(text string) error {
	namespace, rest, _ := strings.Cut(text, ":")
	name, dir, _ := strings.Cut(rest, ":")
	level, _ := access.ParseLevel(name)
	if namespace == "" || level != access.Read && level != access.Write || !path.IsAbs(dir) {
		return failf(errs.Invalid, "%q: want NAMESPACE:read:PATH or NAMESPACE:write:PATH, with an absolute PATH", text)
	}
	g[namespace] = append(g[namespace], access.Grant{Level: level, Path: path.Clean(dir)})
	return nil
}

// check refuses a directory that a namespace may not read, and reports whether it may write there.
func (g Grants) check(ctx context.Context, c *client.Client, namespace, dir string) (writable bool, _ error) {
	rights := access.Rights{Grants: slices.Concat(g[AllNamespaces], g[namespace])}
	if !rights.May(access.Read, dir) {
		return false, failf(errs.Permission, "the Kubernetes namespace %q may not mount %q: an administrator can add it to csi.grants of the chart, "+
			"or make a PersistentVolume for a claim", namespace, dir)
	}
	// The cluster would follow a link on the way. An administrator has named only those at and above a grant.
	for p := dir; !slices.ContainsFunc(rights.Grants, func(g access.Grant) bool { return g.Path == p }); p = path.Dir(p) {
		if e, err := c.Stat(ctx, p, client.StatOptions{}); err != nil {
			return false, err
		} else if e.IsLink() {
			return false, failf(errs.Permission, "%q is a symbolic link: mount the directory that it leads to", p)
		}
	}
	return rights.May(access.Write, dir), nil
}
