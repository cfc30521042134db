package copyjob

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/manifest"
	"millrace/internal/attr"
)

func TestFileSystemOverridesItsManifest(t *testing.T) {
	of := func(mode, uid uint32) record {
		return record{key: "f", kind: syscall.S_IFREG, attr: attr.Change{Mode: &mode, UID: &uid, MTime: new(time.Unix(1, 0))}}
	}
	inPlace, downloaded := &manifest.Traits{Modes: true}, &manifest.Traits{}
	for name, c := range map[string]struct {
		head                    *manifest.Traits
		manifest, recorded, has record
		want                    string
	}{
		"chmod":                   {inPlace, of(0o600, 0), of(0o644, 7), of(0o600, 7), "600 7"},
		"chown":                   {inPlace, of(0o600, 0), of(0o4755, 7), of(0o755, 0), "755 0"},
		"what could not be set":   {inPlace, of(0o600, 50), of(0o4111, 7), of(0o511, 50), "4111 7"},
		"download":                {downloaded, of(0o644, 0), of(0o700, 7), of(0o644, 0), "700 7"},
		"download, then chmod":    {downloaded, of(0o644, 0), of(0o644, 7), of(0o600, 0), "600 7"},
		"older manifest":          {nil, of(0o600, 0), of(0o600, 7), of(0o640, 7), "640 7"},
		"older manifest download": {nil, of(0o644, 0), of(0o600, 7), of(0o644, 0), "600 7"},
	} {
		c.recorded.from = &manifestFile{stored: &stored{record: c.manifest}, mount: fsm.Mount{URI: "file:///d"}, head: manifest.Head{Stored: c.head}}
		c.recorded.attr.Xattrs = map[string][]byte{}
		n := merge(&node{record: c.has, stored: &stored{record: c.has, hasAttr: true}}, &c.recorded)
		if n.attr.Xattrs == nil {
			t.Errorf("%s: the record no longer says that there are no extended attributes", name)
		}
		if got := fmt.Sprintf("%o %d", *n.attr.Mode, *n.attr.UID); got != c.want {
			t.Errorf("%s: mode and owner are %s, want %s", name, got, c.want)
		}
	}
}
