package security

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"millrace/internal/access"
	"millrace/internal/size"
)

// The modes.
const (
	Off        = "off"
	Auto       = "auto"
	Permissive = "permissive"
	Required   = "required"
)

// homeDir is the default of Config.Dir, below the home directory.
const homeDir = "/.millrace/security"

// Config is the section [security].
type Config struct {
	// Mode is "auto", "required", "permissive" or "off". "auto" serves the listed users of this
	// host, and others if they have a certificate, token or S3 key; without certificates it listens
	// on loopback only. "required" also wants one of root. "permissive", a step for migration, and
	// "off", which ignores certificates, make whoever reaches a port from another host an administrator.
	Mode string `toml:"mode"`
	// Dir holds ca.crt, and ROLE.crt with ROLE.key for each role of this host, as
	// `millrace certs issue` writes them; or tls.crt and tls.key. A user may have a
	// file "token" instead of a certificate.
	Dir string `toml:"dir"`
	// TokenFile holds a token of `millrace tokens create`, which tools, mounts and
	// gateways then use whatever is in dir. Empty: none.
	TokenFile string `toml:"token_file"`
	// Cluster is the name that all certificates must have, for users with a token whose
	// authority serves several clusters. Empty: that of this process's certificate.
	Cluster string `toml:"cluster"`
	// ReloadInterval is how often these files are looked at. Changes are taken over
	// without a restart.
	ReloadInterval size.Duration `toml:"reload_interval"`
	// LocalUsers say under which names users of this host are authorized on Unix sockets:
	// "USER=NAME", "UID=NAME", or "*=NAME" for the rest. Others have what is granted to "everyone".
	LocalUsers []string `toml:"local_users"`
	// AdminUIDs are the numeric IDs of the users of this host, beside root and the server's
	// own, who may administer without a certificate: bind under-stores, set rules, take
	// backups, use /debug/, and run masters and workers. -1 stands for all users. Where
	// security is required, certificates and grants decide instead.
	AdminUIDs []int `toml:"admin_uids"`
	// WriteUIDs are those who may write without a certificate: gateway.write_uids.
	WriteUIDs []int `toml:"-"`
	// ReadUIDs are the numeric IDs of further users of this host who may read and load
	// without a certificate or token. -1 stands for all users.
	ReadUIDs []int `toml:"read_uids"`
	// SudoUID is the user who has started a private server through sudo; 0 if there is none.
	SudoUID int `toml:"-"`
	// Scope, if set, is the path that the symbolic links of this process may not leave; see access.Rights.
	Scope string `toml:"-"`
	// IgnoreModes, on the masters, lets commands, SDKs and gateways use files whatever their
	// modes and owners are. Only mounts then check these.
	IgnoreModes bool `toml:"ignore_modes"`
	// Private refuses callers without a certificate, token or S3 key, except these users of
	// this host: root, the server's own, the one who ran sudo, and those in admin_uids, read_uids
	// and gateway.write_uids. It is for the modes "permissive" and "off": "auto" is always private.
	Private bool `toml:"private"`
	// UnencryptedNetworks, on workers, are trusted networks such as "10.0.0.0/16". File data
	// to and from callers there is not encrypted, which saves CPU time, and lets others on
	// that network read and change it. Callers are still authenticated by TLS, and tokens stay encrypted.
	UnencryptedNetworks []string `toml:"unencrypted_networks"`
	// LocalRoots are the directories below which file:// under-stores, and the files that
	// options of under-stores name, must lie while security is on.
	LocalRoots []string `toml:"local_roots"`
	// AuditLog is the file that gets a JSON line for each change, load and refusal while
	// security is on. Empty: audit.log in the data directory of each role.
	AuditLog string `toml:"audit_log"`
}

// DefaultConfig returns the defaults.
func DefaultConfig() Config {
	return Config{
		Mode: Auto, Dir: "~" + homeDir, ReloadInterval: size.Duration(10 * time.Second),
		LocalUsers: []string{}, AdminUIDs: []int{}, ReadUIDs: []int{}, UnencryptedNetworks: []string{}, LocalRoots: []string{},
	}
}

// IsPrivate reports whether the users of this host who are in no list, and other hosts, need a certificate,
// token or key. Where security is required, the lists do not count.
func (c *Config) IsPrivate() bool { return c.Mode == Auto || c.Private && c.Mode != Required }

// Validate checks all fields, and reads no file.
func (c *Config) Validate() error {
	var list []error
	bad := func(field string, v any, want string) {
		list = append(list, fmt.Errorf("security.%s: %q: want %s", field, v, want))
	}
	if !slices.Contains([]string{Auto, Permissive, Required, Off}, c.Mode) {
		bad("mode", c.Mode, "auto, permissive, required or off")
	}
	if c.ReloadInterval.Std() < 10*time.Millisecond {
		bad("reload_interval", c.ReloadInterval, "10ms or more")
	}
	for _, entry := range c.LocalUsers {
		if user, name, _ := strings.Cut(entry, "="); user == "" || access.CheckName(name) != nil {
			bad("local_users", entry, "USER=NAME")
		}
	}
	for _, network := range c.UnencryptedNetworks {
		if _, err := netip.ParsePrefix(network); err != nil {
			bad("unencrypted_networks", network, "a network such as 10.0.0.0/16, or 10.0.0.5/32 for one host")
		}
	}
	for _, root := range c.LocalRoots {
		if !filepath.IsAbs(root) {
			bad("local_roots", root, "an absolute path")
		}
	}
	return errors.Join(append(list, CheckUIDs("security.admin_uids", c.AdminUIDs), CheckUIDs("security.read_uids", c.ReadUIDs))...)
}

// CheckUIDs refuses what cannot stand in the list of users that a key names.
func CheckUIDs(key string, uids []int) error {
	for _, uid := range uids {
		if uid < access.EveryUID {
			return fmt.Errorf("%s: %d: want the numeric ID of a user, or -1 for all", key, uid)
		}
	}
	return nil
}
