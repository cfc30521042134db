package s3

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"millrace/gateway/internal/httpd"
	"millrace/gateway/judge"
	"millrace/internal/bounds"
	"millrace/internal/size"
)

// Config is the section [gateway.s3]: the S3 protocol for programs on this host.
type Config struct {
	// Buckets name what is read as a bucket beside those of S3 under-stores, which
	// have their own names: "NAME=/PATH" makes s3://NAME/k the file /PATH/k. That is
	// for HDFS and directories, and for buckets of one name from two servers.
	Buckets []string `toml:"buckets"`
	// CredentialsFile has the keys with which requests must be signed, in the format of
	// ~/.aws/credentials; all its profiles may read, and write to under-stores with
	// write=through. Its mode should be 0600. Changes are seen within 10 s. Empty:
	// signatures are not looked at, nobody writes, and the gateway listens on loopback only.
	// Where security is required, these keys have the grants of "everyone", and the gateway
	// may listen anywhere without them.
	CredentialsFile string `toml:"credentials_file"`
	// HostNames are further names under which programs reach the gateway. Without
	// keys, only IP addresses and names below localhost are answered, so that no
	// web page can read by a name that it lets point here. BUCKET.NAME works too.
	HostNames []string `toml:"host_names"`
	// MaxRequests is how many requests are answered at once; others wait, and are
	// told to slow down after 10 s: 1 to 65536. Beyond that, a reserve of a quarter as
	// many is open to callers who have few. Each takes up to 1 MiB of memory, and one with
	// a list of keys or parts a few times the size of that list, which is at most 4 MiB.
	MaxRequests int `toml:"max_requests"`
	// StallTimeout is how long a client may take nothing of an answer, or send nothing of a
	// body, before its connection is closed: 1s or more. Either may take any time as a whole.
	StallTimeout size.Duration `toml:"stall_timeout"`
	// MaxUploads is how many multipart uploads may be staged at a time: up to 65536,
	// with a reserve as for max_requests. 0 stands for the default.
	MaxUploads int `toml:"max_uploads"`
	// UploadTimeout is how long a staged upload may get no part before it is aborted:
	// 1s to 24h. 0 stands for the default.
	UploadTimeout size.Duration `toml:"upload_timeout"`

	// Judge is the authorizer. Its zero value is for a gateway without security.
	Judge judge.Judge `toml:"-"`
}

// DefaultConfig returns the configuration that is used where none is given.
func DefaultConfig() Config {
	return Config{
		Buckets: []string{}, HostNames: []string{}, MaxRequests: 512, StallTimeout: size.Duration(defaultStall),
		MaxUploads: defaultUploads, UploadTimeout: size.Duration(defaultUploadTimeout),
	}
}

// Validate checks all fields.
func (c *Config) Validate() error {
	var list []error
	bad := func(field string, v any, want string) {
		list = append(list, fmt.Errorf("gateway.s3.%s: %v: want %s", field, v, want))
	}
	seen := map[string]bool{}
	for _, b := range c.Buckets {
		name, p, err := parseBucket(b)
		switch {
		case err != nil:
			bad("buckets", fmt.Sprintf("%q", b), err.Error())
		case seen[name]:
			bad("buckets", fmt.Sprintf("%q", b), "one path for each name; to read "+p+" as well, choose another name")
		}
		seen[name] = true
	}
	for _, h := range c.HostNames {
		if !httpd.IsHostName(h) {
			bad("host_names", fmt.Sprintf("%q", h), "a name without a port, such as cache.example.com")
		}
	}
	list = append(list,
		bounds.Between("gateway.s3.max_requests", c.MaxRequests, 1, 1<<16),
		bounds.AtLeast("gateway.s3.stall_timeout", c.StallTimeout, size.Duration(leastStall)),
		bounds.Between("gateway.s3.max_uploads", cmp.Or(c.MaxUploads, 1), 1, 1<<16), // 0 is the default
		bounds.Between("gateway.s3.upload_timeout", cmp.Or(c.UploadTimeout, size.Duration(defaultUploadTimeout)), size.Duration(time.Second), size.Duration(24*time.Hour)),
	)
	return errors.Join(list...)
}

// parseBucket reads NAME=/PATH.
func parseBucket(text string) (name, p string, err error) {
	name, p, ok := strings.Cut(text, "=")
	if !ok || !strings.HasPrefix(p, "/") {
		return "", "", errors.New("NAME=/PATH")
	}
	if name == "" || strings.ContainsFunc(name, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune(".-_", r)
	}) {
		return "", "", errors.New("a name of letters, digits, dots, hyphens and underscores")
	}
	return name, path.Clean(p), nil
}
