package main

import (
	"fmt"
	"strings"

	"millrace/client"
	"millrace/gateway/health"
)

// upgradeRows say which versions run, if they are several, and whether the one
// before can come back. There are none for a cluster of one version that has used
// nothing new.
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
		rows = append(rows, []string{"way back", "closed to versions that lack " + strings.Join(list, ", ")})
	case mixed && len(st.Builds) > 0:
		rows = append(rows, []string{"way back", "open: nothing was used that the earlier version lacks"})
	}
	return rows
}
