package s3

import (
	"cmp"
	"context"
	"errors"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/s3call"
)

// nullVersion is the version ID of an object in a bucket without versioning.
const nullVersion = "null"

// checkVersion refuses a version ID that is not that of an open file. Empty means any.
func checkVersion(ctx context.Context, f opened, id string) error {
	if id == "" || id == nullVersion && f.Entry().WriteBack { // as listVersions names it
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

// listVersions answers ListObjectVersions. Outside of S3 each object has one version, and so it has
// under write-back, where the server's listing would lack what is pending.
func (s *Server) listVersions(ctx context.Context, c *call) error {
	q, err := parseListQuery(c.query, false)
	if err != nil {
		return err
	}
	if _, err := s.buckets.fresh(ctx); err != nil { // write-back may have been switched on
		return err
	}
	b, err := s.buckets.find(ctx, &c.who, c.bucket, q.prefix)
	if err != nil {
		return err
	}
	if t := b.treeOf(q.prefix); b.stores.isServers(t.dir) && b.otherAt(t.dir) == "" {
		if err := c.who.Check(access.Read, t.dir); err != nil {
			return err
		}
		if err := s.relayListing(ctx, c, s3call.ListVersions, t); c.account == nil || !errors.Is(err, errNotForwarded) {
			return err
		}
	}
	q.versions, q.after = true, c.query.Get("key-marker")
	return s.listPage(ctx, c, q)
}
