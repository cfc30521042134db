package s3

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/s3call"
)

// passPart has a worker send a part to the server. It is staged there until its digests are
// verified.
func (s *Server) passPart(ctx context.Context, c *call, at place, p *payload) (storedPart, error) {
	w, err := s.changer.OpenWriter(ctx, at.path, client.WriteOptions{Pieces: true})
	if err != nil {
		return storedPart{}, err
	}
	defer w.Abort()
	if p.sum.algorithm == "" { // the server needs something to check the bytes by
		p.calculate(sumMD5)
	}
	if err := s.transfer(w, p); err != nil {
		return storedPart{}, err
	}
	r := s3call.Request{Op: s3call.UploadPart, Query: c.request(s3call.UploadPart, "").Query, Header: map[string]string{}}
	maps.Copy(r.Header, p.sum.headers())
	if md5 := p.hashes[sumMD5]; md5 != nil {
		r.Header["content-md5"] = base64.StdEncoding.EncodeToString(md5.Sum(nil))
	}
	reply, err := w.CloseAsPart(r)
	if err != nil || reply.Code != "" {
		return storedPart{}, errors.Join(err, refusalIn(reply))
	}
	stored := storedPart{etag: reply.Header["etag"], sum: p.sum, at: time.Now()}
	c.late = reply.Header
	maps.DeleteFunc(c.late, func(name, _ string) bool {
		return !strings.HasPrefix(name, amzPrefix) || name == p.sum.algorithm.header()
	})
	return stored, nil
}

// passCompletion has the server complete its upload.
func (s *Server) passCompletion(ctx context.Context, c *call, at place, parts []namedPart) error {
	if _, _, err := c.conditions(); err != nil {
		return err
	}
	var b bytes.Buffer
	for _, p := range parts {
		if p.Number == 0 || p.ETag == "" {
			return malformedXML()
		}
		fields := []detail{numbered("PartNumber", int64(p.Number)), {"ETag", p.ETag}}
		for _, o := range p.Others {
			fields = append(fields, detail{o.XMLName.Local, o.Text})
		}
		group(&b, "Part", fields...)
	}
	r := c.request(s3call.Complete, at.path)
	r.Body = resultWith("CompleteMultipartUpload", b.Bytes())
	return c.answerSlowly(s.heartbeat(), func() ([]byte, error) {
		reply, err := s.forward(ctx, r)
		if err != nil {
			return nil, err
		}
		return c.documentOf(reply, c.rename)
	})
}

// passUploadListing lists the server's uploads. A prefix above what is bound stands for that.
func (s *Server) passUploadListing(ctx context.Context, c *call, found *bucket, prefix string) error {
	b, err := found.find(c.bucket, prefix)
	if i := slices.IndexFunc(found.bindings, func(b binding) bool { return strings.HasPrefix(b.prefix, prefix) }); err != nil && i >= 0 {
		b, err = &found.bindings[i], nil
	}
	if err != nil {
		return err
	}
	t := b.treeOf(prefix)
	if !b.stores.isServers(t.dir) || !isWritable(*b.stores.of(t.dir)) || b.otherAt(t.dir) != "" {
		return errNotForwarded
	}
	if err := c.who.Check(access.Write, t.dir); err != nil {
		return err
	}
	return s.relayListing(ctx, c, s3call.ListUploads, t)
}
