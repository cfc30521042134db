package copier

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"regexp"
	"strconv"
)

// labelHeader has the label of a file in a tree. Under-stores keep it as the ID of the draft, which
// any other writer replaces or drops.
const labelHeader = "x-millrace-copy"

// label is what a copied file says about where it is from. Its text is stored, so it is a format:
// "CP", 24 hex digits of the version, 8 of the job, the CRC32C in 8 or else "none", and random letters.
type label struct {
	version string // of the source
	job     string
	crc     *uint32 // of all bytes; nil if that was not known before they were sent
}

var labelText = regexp.MustCompile(`^CP([0-9a-f]{24})([0-9a-f]{8})([0-9a-f]{8}|none)[A-Z2-7]{16}$`)

// newLabel takes anything that tells the source's version from others.
func newLabel(job string, version ...any) label {
	return label{
		version: fmt.Sprintf("%.12x", sha256.Sum256(fmt.Appendln(nil, version...))),
		job:     fmt.Sprintf("%.4x", sha256.Sum256([]byte(job))),
	}
}

// draftID returns a new text of the label.
func (l label) draftID() string {
	crc := "none"
	if l.crc != nil {
		crc = fmt.Sprintf("%08x", *l.crc)
	}
	return "CP" + l.version + l.job + crc + rand.Text()[:16]
}

// parseLabel returns the zero value for the ID of a draft that no copy job has made.
func parseLabel(draftID string) (l label) {
	if m := labelText.FindStringSubmatch(draftID); m != nil {
		l.version, l.job = m[1], m[2]
		if crc, err := strconv.ParseUint(m[3], 16, 32); err == nil {
			l.crc = new(uint32(crc))
		}
	}
	return l
}
