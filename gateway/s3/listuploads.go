package s3

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"millrace/internal/access"
	"millrace/internal/s3call"
)

// count returns a parameter of the query that is a number.
func (c *call) count(name string, absent int64) (int64, error) {
	return parseCount(name, c.query.Get, absent)
}

func parseCount(name string, get func(string) string, absent int64) (int64, error) {
	if get(name) == "" {
		return absent, nil
	}
	n, err := strconv.ParseUint(get(name), 10, 31)
	if err != nil {
		return 0, invalid(codeInvalidArg, "Argument "+name+" must be an integer between 0 and 2147483647")
	}
	return int64(n), nil
}

// describe writes what both lists say of an upload beside its key.
func (u *upload) describe(b *bytes.Buffer) {
	elements(b, detail{"UploadId", u.id}, detail{"StorageClass", standardClass},
		detail{"ChecksumAlgorithm", string(u.algorithm)}, detail{"ChecksumType", u.sumType})
	group(b, "Initiator", detail{"ID", ownerID})
	group(b, "Owner", detail{"ID", ownerID})
}

// listParts answers ListParts.
func (s *Server) listParts(ctx context.Context, c *call) error {
	limit, limitErr := c.count("max-parts", maxKeys)
	after, afterErr := c.count("part-number-marker", 0)
	named, err := s.uploadOf(ctx, c)
	if err := cmp.Or(limitErr, afterErr, err); err != nil {
		return err
	}
	u := named.staged
	if u == nil {
		return s.relay(ctx, c, c.request(s3call.ListParts, named.path))
	}
	parts, _ := s.uploads.state(u)
	if parts == nil {
		return noSuchUpload(u.id)
	}
	limit = min(limit, maxKeys)
	numbers := slices.DeleteFunc(slices.Sorted(maps.Keys(parts)), func(n int) bool { return int64(n) <= after })
	var b bytes.Buffer
	u.describe(&b)
	var last int64
	for _, n := range numbers[:min(len(numbers), int(limit))] {
		p := parts[n]
		last = int64(n)
		group(&b, "Part", numbered("PartNumber", last), timed("LastModified", p.at), detail{"ETag", p.etag}, numbered("Size", p.Length), p.sum.detail())
	}
	return c.document(resultWith("ListPartsResult", b.Bytes(), detail{"Bucket", c.bucket}, detail{"Key", c.key},
		numbered("PartNumberMarker", after), numbered("NextPartNumberMarker", last), numbered("MaxParts", limit),
		detail{"IsTruncated", strconv.FormatBool(limit > 0 && len(numbers) > int(limit))}))
}

// listUploads answers ListMultipartUploads: with the staged ones that the caller may write if there
// are any, and else with the server's.
func (s *Server) listUploads(ctx context.Context, c *call) error {
	found, err := s.buckets.bucket(ctx, &c.who, c.bucket)
	q, queryErr := parseListQuery(c.query, false)
	limit, limitErr := c.count("max-uploads", maxKeys)
	if err := cmp.Or(err, queryErr, limitErr); err != nil {
		return err
	}
	if len(s.uploadsAfter(c, q.prefix, "", "")) == 0 {
		if err := s.passUploadListing(ctx, c, found, q.prefix); !errors.Is(err, errNotForwarded) {
			return err
		}
	}
	return s.listStaged(c, q, min(limit, maxKeys))
}

func (s *Server) listStaged(c *call, q listQuery, limit int64) error {
	afterKey, afterID := c.query.Get("key-marker"), c.query.Get("upload-id-marker")
	var b, prefixes bytes.Buffer
	lastKey, lastID, left, truncated := afterKey, "", limit, false
	for _, u := range s.uploadsAfter(c, q.prefix, afterKey, afterID) {
		name, id := u.key, u.id
		if at := strings.Index(name[len(q.prefix):], q.delimiter); q.delimiter != "" && at >= 0 {
			if name, id = name[:len(q.prefix)+at+len(q.delimiter)], ""; name <= lastKey {
				continue
			}
		}
		if left--; left < 0 {
			truncated = limit > 0
			break
		}
		if lastKey, lastID = name, id; id == "" {
			group(&prefixes, "CommonPrefixes", detail{"Prefix", q.text(name)})
			continue
		}
		b.WriteString("<Upload>")
		elements(&b, detail{"Key", q.text(name)}, timed("Initiated", u.began))
		u.describe(&b)
		b.WriteString("</Upload>")
	}
	b.Write(prefixes.Bytes())
	if truncated {
		elements(&b, detail{"NextKeyMarker", q.text(lastKey)}, detail{"NextUploadIdMarker", lastID})
	}
	return c.document(resultWith("ListMultipartUploadsResult", b.Bytes(), detail{"Bucket", c.bucket},
		detail{"KeyMarker", q.text(afterKey)}, detail{"UploadIdMarker", afterID}, detail{"Prefix", q.text(q.prefix)},
		detail{"Delimiter", q.text(q.delimiter)}, detail{"EncodingType", c.query.Get("encoding-type")},
		numbered("MaxUploads", limit), detail{"IsTruncated", strconv.FormatBool(truncated)}))
}

// uploadsAfter returns the uploads that a list may show after its markers, in order.
func (s *Server) uploadsAfter(c *call, prefix, key, id string) []*upload {
	list := slices.DeleteFunc(s.uploads.all(), func(u *upload) bool {
		return u.bucket != c.bucket || !strings.HasPrefix(u.key, prefix) || !c.who.May(access.Write, u.at.path) || !c.account.Controls(u.account) ||
			u.key < key || u.key == key && (id == "" || u.id <= id)
	})
	slices.SortFunc(list, func(a, b *upload) int { return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.id, b.id)) })
	return list
}
