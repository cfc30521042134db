package s3

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"millrace/client"
	"millrace/internal/s3call"
)

const (
	headerTagging = "x-amz-tagging"
	// maxTagging bounds the document of PutObjectTagging, which has at most ten tags.
	maxTagging = 64 << 10
)

// askAboutObject forwards a question about the call's object, if that is in S3.
func (s *Server) askAboutObject(ctx context.Context, c *call, op s3call.Op) error {
	b, err := s.buckets.find(ctx, &c.who, c.bucket, c.key)
	if err != nil {
		return err
	}
	if strings.HasSuffix(c.key, "/") {
		return errNotForwarded
	}
	p, err := b.fileFor(&c.who, c.key)
	if err != nil {
		return err
	}
	if !b.stores.inS3(p) {
		return errNotForwarded
	}
	return s.relay(ctx, c, c.request(op, p))
}

// describeObject answers a question about an object: by its server, or else with what local makes
// of its file.
func (s *Server) describeObject(ctx context.Context, c *call, op s3call.Op, local func(opened) ([]byte, error)) error {
	if err := s.askAboutObject(ctx, c, op); !errors.Is(err, errNotForwarded) {
		return err
	}
	return s.withObject(ctx, c, func(f opened) error {
		document, err := local(f)
		if err != nil {
			return err
		}
		return c.document(document)
	})
}

// attributes answers GetObjectAttributes.
func (s *Server) attributes(ctx context.Context, c *call) error {
	return s.describeObject(ctx, c, s3call.GetAttributes, func(f opened) ([]byte, error) {
		v, wanted := versionOf(f.Entry()), strings.Join(c.r.Header.Values("X-Amz-Object-Attributes"), ",")
		fields := []detail{{"ETag", strings.Trim(v.etag, `"`)}, {"StorageClass", standardClass}, numbered("ObjectSize", v.size)}
		fields = slices.DeleteFunc(fields, func(f detail) bool { return !strings.Contains(wanted, f.name) })
		var b bytes.Buffer
		var err error
		if strings.Contains(wanted, "Checksum") {
			err = f.writeChecksum(ctx, &b)
		}
		if err == nil && strings.Contains(wanted, "ObjectParts") {
			err = c.writeParts(ctx, &b, f)
		}
		c.w.Header().Set("Last-Modified", v.modified.UTC().Format(http.TimeFormat))
		return resultWith("GetObjectAttributesResponse", b.Bytes(), fields...), err
	})
}

// writeChecksum writes the element Checksum, if the file has one.
func (f opened) writeChecksum(ctx context.Context, b *bytes.Buffer) error {
	stored, err := f.metadata(ctx, client.MetadataOptions{})
	h := http.Header{}
	for name, value := range stored {
		h.Set(name, value)
	}
	if sum, _ := sumIn(h); sum.text != "" && sum.algorithm != "" {
		sum.text, _, _ = strings.Cut(sum.text, "-") // S3 leaves the number of parts out here
		group(b, "Checksum", sum.detail(), detail{"ChecksumType", cmp.Or(h.Get(headerSumType), fullObject)})
	}
	return err
}

// getTagging answers GetObjectTagging.
func (s *Server) getTagging(ctx context.Context, c *call) error {
	return s.describeObject(ctx, c, s3call.GetTagging, func(f opened) ([]byte, error) {
		stored, err := f.metadata(ctx, client.MetadataOptions{})
		tags, _ := url.ParseQuery(stored[headerTagging]) // the server refuses the upload of others
		b := bytes.NewBufferString("<TagSet>")
		for _, key := range slices.Sorted(maps.Keys(tags)) {
			b.WriteString("<Tag>")
			element(b, "Key", key)
			element(b, "Value", tags.Get(key))
			b.WriteString("</Tag>")
		}
		b.WriteString("</TagSet>")
		return resultWith("Tagging", b.Bytes()), err
	})
}

// tagsOf returns the tags of a file as a header has them; "" if it has none, or none that the server
// shows.
func (s *Server) tagsOf(ctx context.Context, f opened) (string, error) {
	if !f.inS3 {
		stored, err := f.metadata(ctx, client.MetadataOptions{})
		return stored[headerTagging], err
	}
	reply, err := s.forward(ctx, s3call.Request{Op: s3call.GetTagging, Path: f.Entry().Path})
	switch {
	case errors.Is(err, errNotForwarded):
		return "", nil
	case reply.Status == 0:
		return "", err
	}
	return reply.Tags()
}

// changeTagging answers PutObjectTagging and DeleteObjectTagging.
func (s *Server) changeTagging(ctx context.Context, c *call) error {
	at, err := s.placeOf(ctx, c, c.key)
	if err != nil {
		return err
	}
	if !at.inS3 || at.dir {
		return notImplemented("Only files in an S3 under-store have tags.")
	}
	if at.writeBack {
		return notImplemented("Under write=back, tags are set only by the request that writes the object.")
	}
	if c.op == opDeleteTagging {
		return s.relay(ctx, c, c.request(s3call.DeleteTagging, at.path))
	}
	p, err := s.payloadOf(c)
	if err != nil {
		return err
	}
	if p.size == 0 || p.size > maxTagging {
		return malformedXML()
	}
	var document bytes.Buffer
	if err := s.transfer(&document, p); err != nil {
		return err
	}
	return s.relay(ctx, c, s3call.Request{Op: s3call.PutTagging, Path: at.path, Body: document.Bytes()})
}
