package s3fs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/internal/errs"
	"millrace/internal/s3call"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
)

// maxRefusalText bounds the code and the message of a refusal, in bytes.
const maxRefusalText = 1024

// exchange is a request whose response is passed on as it is. It rides on a HEAD of the SDK,
// which finds the endpoint, keeps to the limits and signs.
type exchange struct {
	method      string
	key         string // empty for the bucket
	subresource string
	query       url.Values
	header      http.Header
	body        *payload // may be nil

	response *http.Response // nil until all of it has come
	document []byte
}

// send makes one attempt.
func (b *bucket) send(ctx context.Context, x *exchange) (s3call.Reply, error) {
	if b.payer != "" {
		x.header.Set("X-Amz-Request-Payer", string(b.payer))
	}
	var err error
	if options := []func(*s3.Options){single(x.body, x.header), s3.WithAPIOptions(x.attach)}; x.key == "" {
		_, err = b.client.HeadBucket(ctx, &s3.HeadBucketInput{Bucket: &b.name}, options...)
	} else {
		_, err = b.client.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &b.name, Key: &x.key}, options...)
	}
	if x.body != nil {
		err = x.body.end(err)
	}
	if x.response == nil {
		return s3call.Reply{}, b.failChange(ctx, err)
	}
	reply := x.reply()
	if redirected := reply.Status/100 == 3 && reply.Status != http.StatusNotModified; err != nil && (redirected || isAboutKeys(reply.Code)) {
		return s3call.Reply{}, b.failChange(ctx, err) // the client can do nothing about it
	}
	return reply, nil
}

// attach turns the SDK's request into that of x, and keeps the response.
func (x *exchange) attach(stack *middleware.Stack) error {
	rewrite := middleware.BuildMiddlewareFunc("MillraceExchange",
		func(ctx context.Context, in middleware.BuildInput, next middleware.BuildHandler) (middleware.BuildOutput, middleware.Metadata, error) {
			if req, ok := in.Request.(*smithyhttp.Request); ok {
				if x.subresource != "" {
					x.query.Set(x.subresource, "")
				}
				req.Method, req.URL.RawQuery = x.method, objstore.EncodeQuery(x.query)
			}
			return next.HandleBuild(ctx, in)
		})
	keep := middleware.DeserializeMiddlewareFunc("MillraceExchange",
		func(ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler) (middleware.DeserializeOutput, middleware.Metadata, error) {
			x.response = nil // of an attempt with other keys
			out, metadata, err := next.HandleDeserialize(ctx, in)
			if resp, ok := out.RawResponse.(*smithyhttp.Response); ok && err == nil {
				err = x.receive(resp.Response)
			}
			return out, metadata, err
		})
	return errors.Join(stack.Build.Add(rewrite, middleware.Before), stack.Deserialize.Add(keep, middleware.After))
}

func (x *exchange) receive(resp *http.Response) (err error) {
	defer resp.Body.Close()
	if x.document, err = io.ReadAll(io.LimitReader(resp.Body, s3call.MaxBody+1)); err != nil {
		return err
	}
	if len(x.document) > s3call.MaxBody {
		return errs.E(errs.Invalid, "", "", fmt.Errorf("the response has more than %d bytes", s3call.MaxBody)).WithHint("ask for a smaller page")
	}
	x.response, resp.Body = resp, io.NopCloser(bytes.NewReader(x.document))
	return nil
}

func (x *exchange) reply() s3call.Reply {
	status := x.response.StatusCode
	var refusal struct {
		XMLName xml.Name `xml:"Error"`
		Code    string   `xml:"Code"`
		Message string   `xml:"Message"`
	}
	if xml.Unmarshal(x.document, &refusal) == nil || status >= http.StatusBadRequest {
		cut := func(text string) string { return text[:min(len(text), maxRefusalText)] }
		text := cmp.Or(http.StatusText(status), "Unknown")
		return s3call.Reply{Status: status, Code: cut(cmp.Or(refusal.Code, strings.ReplaceAll(text, " ", ""))), Message: cut(cmp.Or(refusal.Message, text))}
	}
	return s3call.Reply{Status: status, Body: x.document, Header: objstore.ShownHeaders(x.response.Header, func(name string) bool {
		switch name {
		case "etag", "last-modified", "content-length", "content-range", "x-amz-mp-parts-count", "x-amz-delete-marker", "x-amz-copy-source-version-id":
			return true
		default:
			return isChecksum(name)
		}
	})}
}

// tellLatest tells of the latest versions in a page of ListObjectVersions.
func (b *bucket) tellLatest(document []byte, tell func(ufs.Info)) {
	var page struct {
		Encoding string `xml:"EncodingType"`
		Entries  []struct {
			XMLName  xml.Name
			Key      string    `xml:"Key"`
			Latest   bool      `xml:"IsLatest"`
			ETag     string    `xml:"ETag"`
			Size     int64     `xml:"Size"`
			Modified time.Time `xml:"LastModified"`
		} `xml:",any"`
	}
	_ = xml.Unmarshal(document, &page) //nolint:musttag // the client cannot read the rest either
	for _, e := range page.Entries {
		if key, err := url.QueryUnescape(e.Key); err == nil && page.Encoding != "" {
			e.Key = key
		}
		switch path, inside := strings.CutPrefix(e.Key, b.Prefix); {
		case !e.Latest || !inside || path == "" || !ufs.ValidPath(path):
		case e.XMLName.Local == "DeleteMarker":
			tell(ufs.Info{Path: path})
		default:
			tell((&objstore.Object{ETag: e.ETag, Modified: e.Modified, Size: e.Size}).Info(path, b.Now()))
		}
	}
}
