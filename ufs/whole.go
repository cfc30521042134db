package ufs

// ReadsWhole reports whether a store reads a directory to its end for each part of its
// list, so that whoever is going to ask for several parts had better keep the whole.
func ReadsWhole(s Store) bool {
	v, ok := As[interface{ ReadsWhole() bool }](s)
	return ok && v.ReadsWhole()
}
