package ufskind

// Option is a key of --ufs-opt. The help, the reference, the adapters' checks and the Python package's
// tables are made from these.
type Option struct {
	Key   string
	Roles Role
	Value string // its syntax
	Help  string // with the default in parentheses
}

// Role says what an option decides. An option may have several.
type Role uint8

// The roles of options.
const (
	Tunes      Role = 1 << iota // nothing of the following
	Locates                     // which server the URI means
	Identifies                  // what a reader may see, and how stale that may be
	Writes                      // how files are written
	HostPath                    // its value is a file or a directory of the host
)

// DefaultMarkers is the default of the option markers.
const DefaultMarkers = "_SUCCESS,.metadata,commit_success.txt"

// Keys returns the keys of options.
func Keys(options []Option) []string {
	keys := make([]string, len(options))
	for i, o := range options {
		keys[i] = o.Key
	}
	return keys
}

// AllOptions returns the generic options and those of every kind.
func AllOptions() []Option {
	all := append(GenericOptions(), WriteBackOptions()...)
	for _, k := range All() {
		if k.Options != nil {
			all = append(all, k.Options()...)
		}
	}
	return all
}

// GenericOptions returns the options of all under-stores.
func GenericOptions() []Option {
	return []Option{
		{"freshness", Identifies, "ttl|never|always", "revalidate cached metadata after the ttl, never, or always (ttl)"},
		{"ttl", Identifies, "DURATION", "lifetime of cached metadata with freshness=ttl (60s)"},
		{"sync_interval", Tunes, "DURATION", "run `millrace sync` on the whole under-store at this interval (never)"},
		{"block_size", Identifies, "SIZE", "size of the blocks that files are divided into (64MiB)"},
		{"placement", Tunes, "local|spread", "local also keeps replicas on hosts that read a file again; spread does not (local)"},
		{"verify", Identifies, "once|always", "when to verify the checksum of a cached page (once)"},
		{"write", Writes, "read-only|through|back", "whether files may be changed, and whether a close waits for the under-store or only for the workers (read-only)"},
		{"read_ahead", Tunes, "on|off", "whether data and listings are fetched before readers ask for them (on)"},
		{"max_bandwidth", Tunes, "SIZE[/s]", "data rate limit for each process (no limit)"},
		{"max_requests", Tunes, "NUMBER[/s]", "request rate limit for each process (no limit)"},
	}
}

// bucketOptions returns those of all object stores.
func bucketOptions() []Option {
	return []Option{
		{"connections", Tunes, "NUMBER", "idle connections to keep open (512)"},
		{"index", Tunes, "on|off", "whether to show the links, modes and times of a bucket's attribute index (on, once one is found)"},
		{"attributes", Writes, "keep|ignore|strict", "whether chmod, chown and utimes in a write-through bucket go to its attribute index, do nothing or are refused (keep)"},
	}
}

// WriteBackOptions returns the generic options that count only with write=back.
func WriteBackOptions() []Option {
	return []Option{
		{"copies", Tunes, "1|2|3", "how many workers keep each byte until it is uploaded (3, or as many hosts as there are)"},
		{"pending_limit", Writes, "SIZE", "pending data at which writers wait, and then fail (no limit)"},
		{"markers", Writes, "PATTERN,...", "names that are uploaded after all that was closed before them (" + DefaultMarkers + ")"},
	}
}
