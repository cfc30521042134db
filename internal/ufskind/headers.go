package ufskind

import (
	"maps"
	"slices"
	"strings"

	"millrace/internal/errs"
)

// CheckHeaders refuses the headers of an object if a file in this kind of under-store would lose one that programs rely on:
// metadata, the content encoding or tags. A content type and hints for browsers may go.
func (k Kind) CheckHeaders(headers map[string]string) error {
	// rclone, s3cmd and s3fs add these to every object. They describe the local file, and each tool does without them.
	ofTools := []string{"mode", "uid", "gid", "atime", "btime", "ctime", "mtime", "xattr", "md5chksum", "s3cmd-attrs"}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		key, isMeta := strings.CutPrefix(name, "x-amz-meta-")
		matters := isMeta && !slices.Contains(ofTools, key) || name == "content-encoding" && headers[name] != "identity"
		if !k.Unique && (matters && k.FileSystem || name == "x-amz-tagging" && !k.S3API) {
			return errs.Errorf(errs.Unsupported, "an under-store of the kind %s cannot keep the header %s", k.Scheme, name)
		}
	}
	return nil
}
