package main

import (
	"fmt"
	"strings"

	"millrace/client"
	"millrace/gateway/health"
)

// upgradeRows show the versions that run, if there are several, and whether a downgrade is possible.
// A cluster of one version that has used no new feature has no such rows.
func upgradeRows(st *client.Status) [][]string {
	var rows [][]string
	mixed := len(st.Builds) != 1
	if mixed {
		rows = append(rows, []string{"versions", health.BuildsText(st.Builds)})
	}
	switch {
	case len(st.Features) > 0:
		list := make([]string, 0, len(st.Features))
		for _, f := range st.Features {
			list = append(list, fmt.Sprintf("%s (which %s; used since version %s)", f.Name, f.Does, f.Version))
		}
		rows = append(rows, []string{"downgrade", "not possible to versions that lack " + strings.Join(list, ", ")})
	case mixed && len(st.Builds) > 0:
		rows = append(rows, []string{"downgrade", "possible: no feature was used that the earlier version lacks"})
	}
	return rows
}
