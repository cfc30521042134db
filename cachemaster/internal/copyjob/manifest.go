package copyjob

import (
	"io"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/manifest"
	"millrace/internal/attr"
)

// ManifestName is the name of a copy's manifest in its root.
const ManifestName = ".millrace-manifest.jsonl.gz"

func (r *record) line() *manifest.Line {
	l := manifest.NewLine(r.key, r.kind, r.link, r.attr)
	l.Size, l.Device, l.Group = r.size, r.device, r.group
	l.Origin, l.Withheld = fsm.Path(r.origin), r.withheld
	return l
}

// scanManifest is manifest.Scan for records.
func scanManifest(from io.Reader, head *manifest.Head, use func(*record) bool) error {
	return manifest.Scan(from, head, func(l *manifest.Line) bool {
		return l.Path == ManifestName || use(&record{
			key: string(l.Path), kind: l.Kind(), size: l.Size, attr: l.Attr(), link: string(l.Link), device: l.Device, group: l.Group,
			origin: attr.Origin(l.Origin), withheld: l.Withheld,
		})
	})
}
