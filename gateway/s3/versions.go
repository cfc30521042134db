package s3

import (
	"cmp"
	"context"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/s3call"
)

// nullVersion is the version ID of an object in a bucket without versioning.
const nullVersion = "null"

// checkVersion refuses a version ID that is not that of an open file. Empty means any.
func checkVersion(ctx context.Context, f opened, id string) error {
	if id == "" {
		return nil
	}
	all, err := f.metadata(ctx, client.MetadataOptions{})
	if err == nil && id != cmp.Or(all["x-amz-version-id"], nullVersion) {
		return noVersions()
	}
	return err
}

// versioning answers GetBucketVersioning.
func (s *Server) versioning(ctx context.Context, c *call) error {
	found, err := s.buckets.bucket(ctx, &c.who, c.bucket)
	if err != nil {
		return err
	}
	if b := &found.bindings[0]; b.stores.inS3(b.path) {
		return s.relay(ctx, c, c.request(s3call.GetVersioning, b.path))
	}
	return c.document(result("VersioningConfiguration"))
}

// listVersions answers ListObjectVersions. Outside of S3, each object has one version.
func (s *Server) listVersions(ctx context.Context, c *call) error {
	q, err := parseListQuery(c.query, false)
	if err != nil {
		return err
	}
	b, err := s.buckets.find(ctx, &c.who, c.bucket, q.prefix)
	if err != nil {
		return err
	}
	if t := b.treeOf(q.prefix); b.stores.inS3(t.dir) && b.otherAt(t.dir) == "" {
		if err := c.who.Check(access.Read, t.dir); err != nil {
			return err
		}
		return s.relayListing(ctx, c, s3call.ListVersions, t)
	}
	q.versions, q.after = true, c.query.Get("key-marker")
	return s.listPage(ctx, c, q)
}
