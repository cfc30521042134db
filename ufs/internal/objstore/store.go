package objstore

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
	"millrace/ufs/ufslimit"
)

// Config is what a Store and its Bucket share. It does not change after the first request.
type Config struct {
	URI      string // of the root, without a slash at its end
	Prefix   string // "" or with a slash at its end
	Endpoint string // for messages
	PageSize int32  // the most entries of a page
	Limiter  *ufslimit.Limiter
	Now      func() time.Time
	Pause    func(attempt int, err error) (time.Duration, error) // between attempts
	// Credentials returns a comparable value that changes with the credentials, or nil before there are any.
	// It may be nil if a refusal never changes them.
	Credentials func() any

	ShowsLinks  bool // the option index is not off
	Writable    bool
	Policy      http.Header   // properties of every object that is written
	WholeLimit  int64         // the most bytes of one PUT or copy
	MaxMetadata int           // the most bytes of the names and values of an object's metadata
	EqualParts  bool          // see ufs.Upload
	AbortAfter  time.Duration // the age of what Sweep removes; 0: nothing
	// LateProperties says that an upload gets its properties at its completion. PartsStay says that it
	// has to be aborted after that too.
	LateProperties, PartsStay bool
	// Folders says that there may be objects which are a Folder.
	Folders bool
}

// NewConfig returns the defaults for the prefix of a bucket, whose URI has no slash at its end.
func NewConfig(cfg ufs.Config, bucketURI, prefix string) (*Config, error) {
	limits, err := ufs.ParseLimits(cfg.Options)
	if err := cmp.Or(err, checkSettings(cfg.Options, prefix)); err != nil {
		return nil, errs.E(errs.Invalid, "open under-store", cfg.URI, err)
	}
	c := &Config{
		URI: strings.TrimSuffix(bucketURI+"/"+prefix, "/"), Prefix: ufs.Join(prefix, ""), PageSize: 1000,
		Limiter: ufslimit.New(limits), Now: time.Now, Pause: Backoff, Writable: ufs.Writable(cfg.Options), WholeLimit: MaxPartSize,
		AbortAfter: DefaultAbortAfter, MaxMetadata: 2 << 10, ShowsLinks: cfg.Options[ufs.OptionIndex] != ufs.IndexOff,
	}
	return c, nil
}

// DefaultAbortAfter is long since our own uploads may be idle: that of a log, or of a file that is kept for recovery.
const DefaultAbortAfter = 7 * 24 * time.Hour

func checkSettings(options map[string]string, prefix string) error {
	if !ufs.ValidPath(prefix) {
		return fmt.Errorf(`the prefix %q has an empty component, "." or ".."`, prefix)
	}
	if v := options[ufs.OptionAttributes]; v != "" && v != ufs.AttributesKeep && v != ufs.AttributesIgnore && v != ufs.AttributesStrict {
		return fmt.Errorf("option %s: want %s, %s or %s, not %q", ufs.OptionAttributes, ufs.AttributesKeep, ufs.AttributesIgnore, ufs.AttributesStrict, v)
	}
	if v := options[ufs.OptionIndex]; v != "" && v != ufs.IndexOn && v != ufs.IndexOff {
		return fmt.Errorf("option %s: want %s or %s, not %q", ufs.OptionIndex, ufs.IndexOn, ufs.IndexOff, v)
	}
	return nil
}

// Key returns the key of a file.
func (c *Config) Key(path string) string { return c.Prefix + path }

// DirKey returns what the keys below path start with.
func (c *Config) DirKey(path string) string { return c.Prefix + ufs.Join(path, "") }

// Name returns the URI of path, for messages.
func (c *Config) Name(path string) string {
	if path == "" {
		return c.URI
	}
	return c.URI + "/" + path
}

// Locations names a path in a bucket by the endpoint; see ufs.Locations.
func (c *Config) Locations(bucket, path string) []string {
	return []string{strings.TrimSuffix("/"+url.PathEscape(strings.ToLower(c.Endpoint))+"@"+bucket+"/"+c.Key(path), "/")}
}

// Fail adds the operation and the path to an error of the Bucket.
func (c *Config) Fail(op, path string, err error) error {
	e, ok := err.(*errs.Error) //nolint:errorlint // only the outermost one is replaced
	if !ok || e.Op != "" || e.Path != "" {
		return errs.Wrap(err, op, c.Name(path))
	}
	named := *e
	named.Op, named.Path = op, c.Name(path)
	if _, gone := errors.AsType[*noBucketError](e); gone && path == "" {
		named.Kind = errs.NotFound
	}
	return &named
}

// Store is a bucket or a prefix of one, with all of ufs.Store but Close. It is safe for concurrent use.
type Store struct {
	cfg    *Config
	bucket Bucket
	order  atomic.Int32 // as the last listing has shown
	kept   keptDirs
	links  *lru.Cache[linkVersion, string]
}

// New returns the files of a bucket.
func New(cfg *Config, b Bucket) *Store {
	links, _ := lru.New[linkVersion, string](maxKnownLinks) // the size is positive
	return &Store{cfg: cfg, bucket: b, links: links}
}

// Forget tells a store that the mark of a directory was removed behind its back.
func Forget(s *Store, dir string) { s.kept.forget(dir) }

func (s *Store) checkPath(op, path string) error {
	if ufs.ValidPath(path) {
		return nil
	}
	return errs.E(errs.Invalid, op, s.cfg.Name(path), backend.ErrPath)
}
