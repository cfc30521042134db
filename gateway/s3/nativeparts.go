package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"millrace/client"
)

// A native file keeps the parts of its upload. They are numbered from 1 then, whatever numbers they came with.

// describeUpload returns what a native file keeps of its parts. a is the algorithm of all, or empty.
func describeUpload(parts []storedPart, a checksum) *client.S3Upload {
	u, ofSums := &client.S3Upload{Algorithm: string(a), Parts: make([]client.S3Part, len(parts))}, sumMD5.hash()
	for i, p := range parts {
		own, _ := hex.DecodeString(strings.Trim(p.etag, `"`)) // it was encoded here
		ofSums.Write(own)
		if u.Parts[i].Size = p.Length; a != "" {
			u.Parts[i].Checksum, _ = a.decode(p.sum.text)
		}
	}
	u.ETag = fmt.Sprintf("%x-%d", ofSums.Sum(nil), len(parts))
	return u
}

// keptParts returns the parts of a native file; none for any other.
func (f opened) keptParts(ctx context.Context) ([]part, error) {
	file, ok := f.File.(uploaded)
	if !ok {
		return nil, nil
	}
	u, err := file.S3Upload(ctx)
	a, _ := parseChecksum(u.Algorithm) // the checksums of an unknown one are left out
	parts := make([]part, len(u.Parts))
	var off int64
	for i, p := range u.Parts {
		if parts[i] = (part{off: off, length: p.Size, partial: p.Size > 0, of: len(parts)}); a != "" {
			parts[i].sum = sumValue{a, base64.StdEncoding.EncodeToString(p.Checksum)}
		}
		off += p.Size
	}
	return parts, err
}

// keptPart returns one part of a file that is not in S3, and caches all.
func (s *Server) keptPart(ctx context.Context, c *call, f opened, number int) (part, error) {
	parts, err := f.keptParts(ctx)
	switch {
	case err != nil:
		return part{}, err
	case len(parts) == 0:
		return choosePart(c, versionOf(f.Entry()))
	case number > len(parts):
		return part{}, noSuchPart()
	}
	for i, p := range parts {
		s.parts.Add(partKey{f.Entry().FileID, i + 1}, p)
	}
	return parts[number-1], nil
}

// writeParts writes the page of ObjectParts that GetObjectAttributes asks for, if the file has parts.
func (c *call) writeParts(ctx context.Context, b *bytes.Buffer, f opened) error {
	limit, limitErr := parseCount("x-amz-max-parts", c.r.Header.Get, maxKeys)
	after, afterErr := parseCount("x-amz-part-number-marker", c.r.Header.Get, 0)
	parts, err := f.keptParts(ctx)
	if err := cmp.Or(limitErr, afterErr, err); err != nil || len(parts) == 0 {
		return err
	}
	count := int64(len(parts))
	limit = min(limit, maxKeys)
	last := min(after+limit, count)
	b.WriteString("<ObjectParts>")
	elements(b, numbered("PartsCount", count), numbered("PartNumberMarker", after), numbered("NextPartNumberMarker", last),
		numbered("MaxParts", limit), detail{"IsTruncated", strconv.FormatBool(limit > 0 && last < count)})
	for i := after; i < last; i++ {
		group(b, "Part", numbered("PartNumber", i+1), numbered("Size", parts[i].length), parts[i].sum.detail())
	}
	b.WriteString("</ObjectParts>")
	return nil
}
