package gcsfs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
)

// The most bytes that are read of an answer, and of an error.
const maxDocument, maxRefusal = 16 << 20, 16 << 10

// request is one to either API.
type request struct {
	method, path string // the path is escaped
	query        url.Values
	header       http.Header
	document     any // sent as JSON, unless there is a body
	body         io.Reader
	length       int64
	operation    string // for observers
}

type operationKey struct{}

func operationOf(req *http.Request) string {
	op, _ := req.Context().Value(operationKey{}).(string)
	return cmp.Or(op, ufs.OpHead)
}

// path returns that of the bucket in the JSON API.
func (b *bucket) path() string { return "/storage/v1/b/" + b.name }

// pathOf returns that of an object.
func (b *bucket) pathOf(key string) string { return b.path() + "/o/" + escape(key) }

func escape(key string) string { return strings.ReplaceAll(url.QueryEscape(key), "+", "%20") }

// send makes one request. A response that is an error becomes an *objhttp.Refusal.
func (b *bucket) send(ctx context.Context, r request) (*http.Response, error) {
	header := http.Header{"User-Agent": {"millrace"}}
	if maps.Copy(header, r.header); r.document != nil {
		text, err := json.Marshal(r.document)
		if err != nil {
			return nil, errs.E(errs.Internal, "", "", err)
		}
		r.body, r.length = bytes.NewReader(text), int64(len(text))
		header.Set("Content-Type", "application/json")
	}
	if b.payer != "" {
		header.Set("X-Goog-User-Project", b.payer)
	}
	if err := b.access.authorize(ctx, header); err != nil {
		return nil, err
	}
	address := strings.TrimSuffix(b.Endpoint+r.path+"?"+r.query.Encode(), "?")
	req, err := http.NewRequestWithContext(context.WithValue(ctx, operationKey{}, r.operation), r.method, address, r.body)
	if err != nil {
		return nil, errs.E(errs.Invalid, "", "", err)
	}
	req.Header, req.ContentLength = header, r.length
	response, err := b.http.Do(req)
	if err == nil && response.StatusCode/100 != 2 {
		defer response.Body.Close()
		return nil, refusalOf(response, r.operation)
	}
	return response, err
}

// call makes a request whose answer is JSON, or nothing if into is nil.
func (b *bucket) call(ctx context.Context, try objhttp.Attempts, r request, into any) (h http.Header, err error) {
	err = try(ctx, func() (err error) {
		h, err = b.exchange(ctx, r, into)
		return err
	})
	return h, err
}

func (b *bucket) exchange(ctx context.Context, r request, into any) (http.Header, error) {
	response, err := b.send(ctx, r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	document, err := io.ReadAll(io.LimitReader(response.Body, maxDocument))
	if err == nil && into != nil {
		if err = json.Unmarshal(document, into); err != nil {
			err = fmt.Errorf("the answer is not that of Cloud Storage: %w", err)
		}
	}
	return response.Header, err
}
