package block

// Unlisted reports whether a directory may have this name although its listing does not show
// it. File systems keep their snapshots in such places: HDFS, NetApp, Isilon and VAST in
// .snapshot, ZFS in .zfs, CephFS in .snap, Storage Scale and WEKA in .snapshots, GlusterFS in
// .snaps. Only a stat tells whether one exists.
func Unlisted(name string) bool {
	switch name {
	case ".snapshot", ".snapshots", ".snap", ".snaps", ".zfs":
		return true
	default:
		return false
	}
}
