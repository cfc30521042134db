package s3

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"millrace/client"
	"millrace/internal/s3call"
)

// An upload to S3 is passed through (passthrough.go): its ID is the server's, and the gateway keeps
// nothing of it. Any other, and one under write-back, is staged by this process (uploads.go).

// createUpload answers CreateMultipartUpload.
func (s *Server) createUpload(ctx context.Context, c *call) error {
	at, err := s.placeOf(ctx, c, c.key)
	if err != nil {
		return err
	}
	if at.dir {
		return markerWithBytes()
	}
	headers, err := keptHeaders(c.r.Header, at.inS3)
	if err := cmp.Or(err, at.checkHeaders(headers)); err != nil {
		return err
	}
	if at.isServers() {
		if err := s.relay(ctx, c, c.request(s3call.CreateUpload, at.path)); !errors.Is(err, errNotForwarded) {
			return err
		}
	}
	return s.stageUpload(ctx, c, at, headers)
}

// stageUpload begins an upload whose parts go into one draft.
func (s *Server) stageUpload(ctx context.Context, c *call, at place, headers map[string]string) (err error) {
	u := &upload{bucket: strings.Clone(c.bucket), key: strings.Clone(c.key), user: c.user(ctx), account: c.account, at: at, began: time.Now()}
	u.id = fmt.Sprintf("%016x%s", u.began.UnixNano(), rand.Text()) // lists have them by age
	if u.algorithm, err = parseChecksum(c.r.Header.Get(headerAlgorithm)); err != nil {
		return err
	}
	if u.sumType, err = sumTypeOf(u.algorithm, c.r.Header.Get(headerSumType)); err != nil {
		return err
	}
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	detach := context.AfterFunc(ctx, cancel)
	u.open = func(o client.WriteOptions) (*client.Writer, error) {
		o.Headers = headers
		return s.changer.OpenWriter(life, at.path, o)
	}
	u.w, err = u.open(client.WriteOptions{Pieces: true})
	detach()
	if u.cancel = cancel; err == nil {
		if err = s.uploads.add(u); err != nil {
			u.w.Abort()
		}
	}
	if err != nil {
		cancel()
		return err
	}
	if u.algorithm != "" {
		c.w.Header().Set(headerAlgorithm, string(u.algorithm))
		c.w.Header().Set(headerSumType, u.sumType)
	}
	return c.document(result("InitiateMultipartUploadResult", detail{"Bucket", u.bucket}, detail{"Key", u.key}, detail{"UploadId", u.id}))
}

// sumTypeOf returns the type of an upload's checksum: the one asked for, or else the default.
func sumTypeOf(a checksum, asked string) (string, error) {
	switch asked = strings.ToUpper(asked); {
	case asked != "" && asked != fullObject && asked != composite:
		return "", invalid(codeInvalidRequest, "Value for x-amz-checksum-type header is invalid.")
	case a == "" && asked != "":
		return "", invalid(codeInvalidRequest, "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header.")
	case a == "":
		return "", nil
	case asked == fullObject && a.polynomial() == 0, asked == composite && a == sumCRC64:
		return "", invalid(codeInvalidRequest, "The "+asked+" checksum type cannot be used with the "+strings.ToLower(string(a))+" checksum algorithm.")
	case a == sumCRC64:
		return fullObject, nil
	default:
		return cmp.Or(asked, composite), nil
	}
}

// namedUpload is the upload that a request is about.
type namedUpload struct {
	place

	staged *upload // nil if it is the server's
	number int     // of the part, if the request names one
}

// uploadOf returns the upload that a request names, if the caller may write its key.
func (s *Server) uploadOf(ctx context.Context, c *call) (namedUpload, error) {
	at, err := s.placeOf(ctx, c, c.key)
	if err != nil {
		return namedUpload{}, err
	}
	id := c.query.Get("uploadId")
	u := namedUpload{place: at, staged: s.uploads.find(id)}
	if at.dir || u.staged != nil && (u.staged.at.path != at.path || u.staged.at.mount != at.mount || !c.account.Controls(u.staged.account)) ||
		u.staged == nil && (!at.isServers() || id == "" || s.forwarder == nil) {
		return u, noSuchUpload(id)
	}
	return u, nil
}

// partOf is uploadOf for a request that names a part, too.
func (s *Server) partOf(ctx context.Context, c *call) (namedUpload, error) {
	number, err := partNumber(c)
	if err != nil {
		return namedUpload{}, err
	}
	u, err := s.uploadOf(ctx, c)
	u.number = number
	return u, err
}

func partNumber(c *call) (int, error) {
	number, err := strconv.Atoi(c.query.Get("partNumber"))
	if err != nil || number < 1 || number > maxParts {
		return 0, badPartNumber()
	}
	return number, nil
}

func badPartNumber() error {
	return invalid(codeInvalidArg, "Part number must be an integer between 1 and 10000, inclusive.")
}

// uploadPart answers UploadPart.
func (s *Server) uploadPart(ctx context.Context, c *call) error {
	u, err := s.partOf(ctx, c)
	if err != nil {
		return err
	}
	p, err := s.payloadOf(c)
	if err != nil {
		return err
	}
	stored, err := s.storePart(ctx, c, u, p)
	if err != nil {
		return err
	}
	c.setHeaders(c.late)
	c.confirm(stored.etag, stored.sum)
	return nil
}

// storePart makes a payload a part of an upload. If that fails, an earlier part of its number stays.
func (s *Server) storePart(ctx context.Context, c *call, to namedUpload, p *payload) (storedPart, error) {
	u := to.staged
	if u == nil {
		return s.passPart(ctx, c, to.place, p)
	}
	if p.sum.algorithm = cmp.Or(p.sum.algorithm, u.algorithm); u.algorithm != "" && p.sum.algorithm != u.algorithm {
		return storedPart{}, otherAlgorithm(u.algorithm, p.sum.algorithm)
	}
	w, extent, err := s.uploads.reserve(u, p.size)
	if err != nil {
		return storedPart{}, err
	}
	p.calculate(sumMD5)
	err = s.transfer(io.NewOffsetWriter(w, extent.Offset), p)
	stored := storedPart{Extent: extent, etag: `"` + p.etag() + `"`, sum: p.sum, at: time.Now()}
	return stored, s.uploads.arrived(u, to.number, stored, err)
}

func otherAlgorithm(expected, actual checksum) error {
	return invalid(codeInvalidRequest, "Checksum Type mismatch occurred, expected checksum Type: "+
		string(cmp.Or(expected, "null"))+", actual checksum Type: "+string(actual))
}

// abortUpload answers AbortMultipartUpload.
func (s *Server) abortUpload(ctx context.Context, c *call) error {
	named, err := s.uploadOf(ctx, c)
	if err != nil {
		return err
	}
	u := named.staged
	if u == nil {
		return s.relay(ctx, c, c.request(s3call.AbortUpload, named.path))
	}
	if !s.uploads.abort(u, false) {
		// Clients abort after a completion has failed, and another error would hide its cause.
		if _, done := s.uploads.state(u); done == nil || !done.hasFailed() {
			return noSuchUpload(u.id)
		}
	}
	c.begin(http.StatusNoContent)
	return nil
}
