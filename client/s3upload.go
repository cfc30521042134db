package client

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
)

// maxPartChecksums is what fits into a commit, in bytes: SHA-256 for any number of parts.
const maxPartChecksums = maxPieces * 32

// S3Upload says how an S3 client has uploaded a file. A native file keeps it until its bytes change.
type S3Upload struct {
	// ETag is the MD5 sum of the bytes, or that of the parts' sums with "-" and their number. It has no quotes.
	ETag string
	// Parts is empty for a single PUT.
	Parts []S3Part
	// Algorithm is that of the parts' checksums, such as "CRC32"; empty if they have none.
	Algorithm string
}

// S3Part is a part of an S3Upload.
type S3Part struct {
	Size int64
	// Checksum has the same length in all parts. None is kept if they exceed 320,000 bytes together.
	Checksum []byte
}

func (u *S3Upload) message() *api.ClientUpload {
	if u == nil {
		return nil
	} else if len(u.Parts) == 0 {
		return &api.ClientUpload{Etag: u.ETag}
	}
	parts := &api.ClientParts{Algorithm: u.Algorithm}
	for _, p := range u.Parts {
		parts.Sizes, parts.Checksums = append(parts.Sizes, p.Size), append(parts.Checksums, p.Checksum...)
	}
	if len(parts.GetChecksums()) > maxPartChecksums {
		parts.Algorithm, parts.Checksums = "", nil
	}
	return &api.ClientUpload{Etag: u.ETag, Parts: parts}
}

// S3Upload returns what the file keeps of its upload; the zero value if nothing. Parts cost a call to
// the leader, which is ErrStale if the path has another version by now.
func (f *File) S3Upload(ctx context.Context) (u S3Upload, _ error) {
	e := f.entry
	if e.Inode() != nil {
		u.ETag = e.Inode().ETag
	}
	if !strings.Contains(u.ETag, "-") {
		return u, nil
	}
	var parts *api.ClientParts
	err := f.c.masters.CallFor(ctx, f.c.lookTimeout(), "read the parts of", e.Path, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewNamespaceServiceClient(cc).Stat(ctx, &api.StatRequest{Path: []byte(e.Path), WithParts: true})
		if parts = reply.GetParts(); err == nil && (parts == nil || string(reply.GetEntry().GetTag()) != e.Tag) {
			return errs.Errorf(errs.Stale, "it has changed or was deleted since it was opened").WithHint("open it again")
		}
		return err
	})
	if errors.Is(err, errs.Stale) {
		f.c.entries.markStale(e.Path)
	}
	if err != nil {
		return S3Upload{}, err
	}
	u.Algorithm = parts.GetAlgorithm()
	for i, size := range parts.GetSizes() {
		n := len(parts.GetChecksums()) / len(parts.GetSizes())
		u.Parts = append(u.Parts, S3Part{size, parts.GetChecksums()[i*n:][:n:n]})
	}
	return u, nil
}
