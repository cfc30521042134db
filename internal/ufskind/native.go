package ufskind

// Native is a volume that the cluster itself keeps.
func Native() Kind {
	return Kind{
		Scheme: "native", Options: nativeOptions,
		Heading:    "Options of native:, which is writable by default, and has no freshness, ttl, sync_interval or rate limits",
		FileSystem: true, Links: true, Unique: true, CheapReads: true, StrongTags: true,
	}
}

func nativeOptions() []Option {
	return []Option{
		{"copies", Tunes, "1|2|3", "how many workers keep each byte (3, or as many hosts as there are when it is bound)"},
		{"encode_after", Tunes, "DURATION|never", "when unchanged data is erasure-coded, if there are six hosts (168h)"},
		{"quota_bytes", Tunes, "SIZE", "how much its files may hold, without their holes (no limit)"},
		{"quota_inodes", Tunes, "NUMBER", "how many files and directories it may have (no limit)"},
	}
}
