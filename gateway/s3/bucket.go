package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"maps"
	"net/http"
	"slices"
	"strconv"
)

const (
	xmlns = ` xmlns="http://s3.amazonaws.com/doc/2006-03-01/"`
	// ownerID is reported as the owner of everything, since the cache does not know the real one.
	ownerID = "millrace"
	// noTime is reported where S3 requires a time that the cache does not know.
	noTime        = "1970-01-01T00:00:00.000Z"
	defaultRegion = "us-east-1"
)

// listBuckets answers ListBuckets.
func (s *Server) listBuckets(ctx context.Context, c *call) error {
	t, err := s.buckets.current(ctx)
	if err != nil {
		return err
	}
	var b bytes.Buffer
	group(&b, "Owner", detail{"ID", ownerID})
	b.WriteString("<Buckets>")
	for _, name := range slices.Sorted(maps.Keys(t.buckets)) {
		if t.buckets[name].seenBy(&c.who) != nil {
			group(&b, "Bucket", detail{"Name", name}, detail{"CreationDate", noTime})
		}
	}
	b.WriteString("</Buckets>")
	return c.document(resultWith("ListAllMyBucketsResult", b.Bytes()))
}

// describeBucket answers HeadBucket and GetBucketLocation.
func (s *Server) describeBucket(ctx context.Context, c *call) error {
	found, err := s.buckets.bucket(ctx, &c.who, c.bucket)
	if err != nil {
		return err
	}
	if c.op == opHeadBucket {
		c.w.Header().Set("X-Amz-Bucket-Region", cmp.Or(found.region, defaultRegion))
		c.begin(http.StatusOK)
		return nil
	}
	region := found.region
	if region == defaultRegion {
		region = "" // that is how S3 says it
	}
	var b bytes.Buffer
	_ = xml.EscapeText(&b, []byte(region)) // a Buffer takes everything
	return c.document(resultWith("LocationConstraint", b.Bytes()))
}

// document answers with XML.
func (c *call) document(body []byte) error {
	h := c.w.Header()
	h.Set("Content-Type", "application/xml")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	c.begin(http.StatusOK)
	_, err := c.w.Write(body)
	return err
}
