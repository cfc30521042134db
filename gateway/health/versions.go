package health

import (
	"strings"

	"millrace/client"
	"millrace/internal/text"
)

// earlier stands for the version of members that do not say theirs.
const earlier = "earlier"

// checkVersions says when members of the cluster run different versions, as
// during an upgrade.
func (e *checker) checkVersions(st *client.Status) {
	const check = "versions"
	switch {
	case len(st.Builds) == 1:
		e.OK(check, "all masters and workers run %s", VersionText(st.Builds[0].Version, true))
	case len(st.Features) > 0:
		e.Warn(check, BuildsText(st.Builds), "upgrade the others too; a downgrade is no longer possible: millrace status says why")
	default:
		e.Warn(check, BuildsText(st.Builds), "upgrade the others too, or downgrade")
	}
}

// VersionText formats a member's version for a table. heard means that the member has reported
// in.
func VersionText(version string, heard bool) string {
	switch {
	case version != "":
		return version
	case heard:
		return earlier
	default:
		return "-"
	}
}

// BuildsText describes how many members run each version.
func BuildsText(builds []client.BuildCount) string {
	if len(builds) == 0 {
		return earlier + ", that of the master which answered"
	}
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
		build := VersionText(b.Version, true)
		if len(who) > 0 {
			build += " (" + strings.Join(who, ", ") + ")"
		}
		list = append(list, build)
	}
	return strings.Join(list, ", ")
}
