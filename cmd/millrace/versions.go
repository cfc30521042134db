package main

import (
	"fmt"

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
		for _, f := range st.Features {
			rows = append(rows, []string{"downgrade", fmt.Sprintf("not possible to versions that lack %s (which %s; used since version %s)", f.Name, f.Does, f.Version)})
		}
	case mixed && len(st.Builds) > 0:
		rows = append(rows, []string{"downgrade", "possible: no feature was used that the earlier version lacks"})
	}
	return rows
}
