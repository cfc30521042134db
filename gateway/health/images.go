package health

import (
	"maps"
	"slices"

	"millrace/client"
	"millrace/internal/text"
)

// Faults returns the problems and warnings that a status shows by itself.
func Faults(st *client.Status) Findings {
	return slices.Concat(imageFaults(st), masterFaults(st), NativeFaults(st))
}

// imageFaults names the members that run on copies of data directories.
func imageFaults(st *client.Status) (f Findings) {
	if st.OldImage != "" {
		f.Problem("state of the masters", "it is from an old image, so they serve nothing: "+text.Printable(st.OldImage),
			"start the masters on their newest directories; if those are lost, accept this state with millrace masters recover; "+
				"if that worker is the wrong one, stop it and remove history.json from its data directory")
	}
	for _, w := range st.Workers {
		if w.Duplicate != "" {
			f.Warn("ID of worker "+w.ID, "a second process runs with it at "+text.Printable(w.Duplicate)+", and is refused",
				"if that one's data directory is a clone, stop it and empty the directory; else stop the other, and restart it")
		}
	}
	return f
}

// masterFaults names the masters that have a bad disk, or are being rebuilt.
func masterFaults(st *client.Status) (f Findings) {
	for _, id := range slices.Sorted(maps.Keys(st.MasterDisks)) {
		f.Warn("disk of master "+id, text.Printable(st.MasterDisks[id]), "free or repair the disk, or replace the master; meanwhile one with a good disk leads, if there is one")
	}
	for _, id := range slices.Sorted(maps.Keys(st.DamagedMasters)) {
		f.Warn("state of master "+id, "it is being rebuilt from the others: "+text.Printable(st.DamagedMasters[id]),
			"keep the other masters running, and check the disk and the memory of its host")
	}
	return f
}
