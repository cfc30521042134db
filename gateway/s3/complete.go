package s3

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"millrace/block"
	"millrace/client"
	"millrace/gateway/internal/httpd"
)

// completion is the commit of an upload.
type completion struct {
	parts   [sha256.Size]byte // see fingerprint
	sum     sumValue
	sumType string

	done chan struct{} // closed when the rest is set
	etag string
	err  error
}

func (c *completion) hasFailed() bool {
	select {
	case <-c.done:
		return c.err != nil
	default:
		return false
	}
}

// namedPart is a part as CompleteMultipartUpload names it.
type namedPart struct {
	Number int    `xml:"PartNumber"`
	ETag   string `xml:"ETag"`
	Others []struct {
		XMLName xml.Name
		Text    string `xml:",chardata"`
	} `xml:",any"`
}

// maxPartFields bounds namedPart.Others. A part has one checksum, but clients may send empty
// elements for the other algorithms.
const maxPartFields = 16

// namedParts is the document of CompleteMultipartUpload.
type namedParts []namedPart

// element is an elementFunc.
func (all *namedParts) element(d *xml.Decoder, start *xml.StartElement) error {
	if start.Name.Local != "Part" {
		return d.Skip()
	}
	var p namedPart
	if err := d.DecodeElement(&p, start); err != nil { //nolint:musttag // XMLName has its meaning without a tag
		return err
	}
	if len(*all) == maxParts || len(p.Others) > maxPartFields {
		return errTooMuch
	}
	*all = append(*all, p)
	return nil
}

// fingerprint tells a repeated completion from one with other parts.
func fingerprint(parts []namedPart) [sha256.Size]byte {
	var b []byte
	for _, p := range parts {
		b = fmt.Appendf(b, "%d%q", p.Number, strings.Trim(p.ETag, `"`))
	}
	return sha256.Sum256(b)
}

// completeUpload answers CompleteMultipartUpload. For a staged upload, a repetition gets the
// answer of the first.
func (s *Server) completeUpload(ctx context.Context, c *call) error {
	named, err := s.uploadOf(ctx, c)
	if err != nil {
		return err
	}
	var asked namedParts
	if err := s.readDocument(c, asked.element); err != nil {
		return err
	}
	u := named.staged
	if u == nil {
		return s.passCompletion(ctx, c, named.place, asked)
	}
	if stored, _ := s.uploads.state(u); stored != nil {
		err = s.beginCompletion(ctx, c, named, asked, stored)
	}
	// A duplicate of this request may have begun the commit meanwhile, and so made the conditions
	// fail.
	_, commit := s.uploads.state(u)
	if commit == nil || commit.parts != fingerprint(asked) {
		return cmp.Or(err, noSuchUpload(u.id))
	}
	return c.answerSlowly(s.heartbeat(), func() ([]byte, error) {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-commit.done:
		}
		return result("CompleteMultipartUploadResult", detail{"Location", c.location()}, detail{"Bucket", u.bucket}, detail{"Key", u.key},
			detail{"ETag", commit.etag}, commit.sum.detail(), detail{"ChecksumType", commit.sumType}), commit.err
	})
}

// beginCompletion validates the request and begins the commit. An error leaves the upload
// unchanged.
func (s *Server) beginCompletion(ctx context.Context, c *call, to namedUpload, named []namedPart, stored map[int]storedPart) error {
	u := to.staged
	parts, err := chooseParts(named, stored)
	if err != nil {
		return err
	}
	var pieces []block.Extent
	var size int64
	for _, p := range parts {
		if size += p.Length; p.Length > 0 {
			pieces = append(pieces, p.Extent)
		}
	}
	if said := c.r.Header.Get("X-Amz-Mp-Object-Size"); said != "" && said != strconv.FormatInt(size, 10) {
		return invalid(codeInvalidRequest, fmt.Sprintf("The provided 'x-amz-mp-object-size' header value %s does not match what was computed: %d", said, size))
	}
	commit := &completion{parts: fingerprint(named), done: make(chan struct{})}
	if commit.sum, commit.sumType, err = u.checkSum(c.r.Header, parts); err != nil {
		return err
	}
	o, err := s.writeConditions(ctx, c, to.place)
	if err != nil {
		return err
	}
	if to.native {
		if o.S3Upload, o.Headers = describeUpload(parts, commit.sum.algorithm), commit.sum.headers(); o.Headers != nil {
			o.Headers[strings.ToLower(headerSumType)] = commit.sumType
		}
	}
	s.uploads.complete(u, commit, func(w *client.Writer) {
		defer w.Abort()
		e, err := u.commit(w, pieces, o)
		if commit.err = conditionError(err, o); err == nil {
			commit.etag = versionOf(e).etag
		}
	})
	return nil
}

// commit makes pieces of the staged writer the object. That writer was opened before the conditions
// were known, so they are copied to another one if the object must be written through.
func (u *upload) commit(staged *client.Writer, pieces []block.Extent, o client.WriteOptions) (*client.Entry, error) {
	if !o.Through {
		err := staged.CloseAs(pieces, o)
		return staged.Entry(), err
	}
	w, err := u.open(client.WriteOptions{Through: true, IfVersion: o.IfVersion}) // not Exclusive, as in Server.store
	if err != nil {
		return nil, err
	}
	defer w.Abort()
	buf := make([]byte, httpd.Chunk)
	for _, p := range pieces {
		if _, err := io.CopyBuffer(w, io.NewSectionReader(staged, p.Offset, p.Length), buf); err != nil {
			return nil, err
		}
	}
	err = w.CloseAs([]block.Extent{{Length: w.Size()}}, o)
	return w.Entry(), err
}

// chooseParts returns the stored parts that are named, if they can make an object.
func chooseParts(named []namedPart, stored map[int]storedPart) (parts []storedPart, err error) {
	if len(named) == 0 {
		return nil, malformedXML()
	}
	for i, n := range named {
		p, ok := stored[n.Number]
		switch {
		case n.Number == 0 || n.ETag == "":
			return nil, malformedXML()
		case i > 0 && n.Number <= named[i-1].Number:
			return nil, invalid("InvalidPartOrder", "The list of parts was not in ascending order. Parts must be ordered by part number.")
		case !ok || !n.describes(p):
			return nil, invalid("InvalidPart", "One or more of the specified parts could not be found.  The part may not have been uploaded, "+
				"or the specified entity tag may not match the part's entity tag.", numbered("PartNumber", int64(n.Number)))
		}
		parts = append(parts, p)
	}
	for _, p := range parts[:len(parts)-1] {
		if p.Length < leastPart {
			return nil, invalid("EntityTooSmall", "Your proposed upload is smaller than the minimum allowed size",
				numbered("ProposedSize", p.Length), numbered("MinSizeAllowed", leastPart))
		}
	}
	return parts, nil
}

func (n namedPart) describes(p storedPart) bool {
	for _, o := range n.Others {
		if said := (detail{o.XMLName.Local, o.Text}); strings.HasPrefix(said.name, "Checksum") && said.value != "" && said != p.sum.detail() {
			return false
		}
	}
	return strings.Trim(n.ETag, `"`) == strings.Trim(p.etag, `"`)
}

// checkSum returns the checksum of the whole object and its type, if the upload has one, and
// compares it with the one in the headers.
func (u *upload) checkSum(h http.Header, parts []storedPart) (whole sumValue, sumType string, err error) {
	said, err := sumIn(h)
	a := cmp.Or(said.algorithm, u.algorithm)
	if err != nil || a == "" {
		return whole, "", err
	}
	if sumType, err = sumTypeOf(a, cmp.Or(h.Get(headerSumType), u.sumType)); err != nil {
		return whole, "", err
	}
	if u.sumType != "" && sumType != u.sumType {
		return whole, "", invalid(codeInvalidRequest, "The upload was created using the "+u.sumType+" checksum mode. The complete request must use the same checksum mode.")
	}
	var raw []byte
	ofSums, suffix := a.hash(), ""
	for _, p := range parts {
		if p.sum.algorithm != a {
			return whole, "", otherAlgorithm(p.sum.algorithm, a)
		}
		if own, _ := base64.StdEncoding.DecodeString(p.sum.text); sumType == fullObject { // it was encoded here
			raw = a.joinCRC(raw, own, p.Length)
		} else {
			ofSums.Write(own)
		}
	}
	if sumType == composite {
		raw, suffix = ofSums.Sum(nil), "-"+strconv.Itoa(len(parts))
	}
	text := base64.StdEncoding.EncodeToString(raw)
	if said.algorithm != "" && strings.TrimSuffix(said.text, suffix) != text {
		return whole, "", a.mismatch()
	}
	return sumValue{a, text + suffix}, sumType, nil
}
