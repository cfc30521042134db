package health

import (
	"cmp"
	"strings"

	"millrace/client"
	"millrace/internal/text"
)

// checkVersions says when members of the cluster run different versions, as
// during an upgrade.
func (e *checker) checkVersions(st *client.Status) {
	const check = "versions"
	if len(st.Builds) == 1 {
		e.OK(check, "all masters and workers run %s", VersionText(st.Builds[0].Version))
	} else {
		e.Warn(check, BuildsText(st.Builds), "upgrade the others too")
	}
}

// VersionText formats a member's version for a table.
func VersionText(version string) string { return cmp.Or(version, "-") }

// BuildsText describes how many members run each version.
func BuildsText(builds []client.BuildCount) string {
	list := make([]string, 0, len(builds))
	for _, b := range builds {
		var who []string
		for _, g := range []struct {
			n         int64
			one, many string
		}{{b.Masters, "master", "masters"}, {b.Workers, "worker", "workers"}, {b.Clients, "client", "clients"}} {
			if g.n > 0 {
				who = append(who, text.Plural(g.n, g.one, g.many))
			}
		}
		build := VersionText(b.Version)
		if len(who) > 0 {
			build += " (" + strings.Join(who, ", ") + ")"
		}
		list = append(list, build)
	}
	return strings.Join(list, ", ")
}
