package objstore

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/ufs"
)

var _ ufs.Describer = (*Store)(nil)

// Describe implements ufs.Describer with one HEAD.
func (s *Store) Describe(ctx context.Context, obj ufs.Object) (objmeta.Metadata, error) {
	const op = "read the metadata of"
	if err := s.checkPath(op, obj.Path); err != nil {
		return "", err
	}
	info, headers, err := s.describeWith(ctx, obj.Path, HeadOptions{VersionID: obj.VersionID, Checksums: true})
	if err != nil {
		return "", err
	}
	if info.Tag != obj.Tag || info.Size != obj.Length {
		return "", errs.E(errs.Stale, op, s.cfg.Name(obj.Path), fmt.Errorf("the version is %s, not %s", info.Tag, obj.Tag))
	}
	m := s.cfg.metadataOf(headers, true)
	if len(m) > objmeta.MaxSize {
		return "", errs.E(errs.Invalid, op, s.cfg.Name(obj.Path), fmt.Errorf("it has %d bytes, and at most %d are supported", len(m), objmeta.MaxSize))
	}
	return m, nil
}

// metadataOf returns the metadata in the headers of a response. checksums says that the request
// has asked for those of the whole object.
func (c *Config) metadataOf(h http.Header, checksums bool) objmeta.Metadata {
	var flags objmeta.Flags
	if checksums {
		flags = objmeta.HasChecksums
	}
	modified, _ := http.ParseTime(strings.TrimSpace(h.Get("Last-Modified"))) // without one, the entry has none either
	now, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		now = c.Now()
	}
	if now.Unix() <= modified.Unix() {
		flags |= objmeta.Unsettled
	}
	return objmeta.New(ShownHeaders(h, func(name string) bool {
		return checksums && strings.HasPrefix(name, objmeta.ChecksumPrefix)
	}), modified, flags)
}

// ShownHeaders returns the headers of a response that describe an object, and those that also
// wants, by names in lower case. The draft's ID is Millrace's own, and is left out.
func ShownHeaders(h http.Header, also func(name string) bool) map[string]string {
	shown := make(map[string]string)
	for name, values := range h {
		if lower := strings.ToLower(name); name != DraftHeader && (objmeta.IsProperty(lower) || lower == "x-amz-version-id" || also(lower)) {
			shown[lower] = strings.Join(values, ",")
		}
	}
	return shown
}
