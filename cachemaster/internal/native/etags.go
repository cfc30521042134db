package native

import (
	"regexp"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
)

// maxParts is S3's limit.
const maxParts = 10_000

var etagForm = regexp.MustCompile(`^[0-9a-f]{32}(-[0-9]{1,5})?$`)

// admitUpload checks what a commit says of a client's upload. It drops that under write-back, where the
// bucket gives the lasting ETag.
func admitUpload(m fsm.Mount, c *api.TreeCommit) error {
	if c.GetUpload() == nil {
		return nil
	}
	if c.Cut == nil || c.GetCut() != 0 || !etagForm.MatchString(c.GetUpload().GetEtag()) || !addUpTo(c.GetUpload().GetParts(), c.GetSize()) {
		return errs.Errorf(errs.Invalid, "the ETag or the parts are not those of an upload of the whole file")
	}
	if m.Native == nil {
		c.Upload = nil
	}
	return nil
}

// addUpTo reports whether parts, which may be nil, can be those of a file of that size.
func addUpTo(parts *api.ClientParts, size int64) bool {
	for _, n := range parts.GetSizes() {
		if size -= n; n < 0 || size < 0 {
			return false
		}
	}
	count := len(parts.GetSizes())
	return parts == nil || size == 0 && count > 0 && count <= maxParts && len(parts.GetChecksums())%count == 0
}

// Parts returns those in which a version of a native file was uploaded; nil if it has none any more.
func (s *Service) Parts(f *namespace.File) (parts *api.ClientParts, err error) {
	err = s.Store.Trees(func(t *tree.Tx) error {
		content, err := t.Content(f.Mount.ID, f.Info.Tag)
		parts = content.GetParts()
		return err
	})
	return parts, err
}
