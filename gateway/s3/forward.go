package s3

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"

	"millrace/internal/errs"
	"millrace/internal/s3call"
)

// What only an S3 server knows or can do is forwarded to it, by the leader. Where that is not
// possible, because of the under-store, the gateway answers by itself.

// errNotForwarded says that nothing was sent to the server.
var errNotForwarded error = errs.E(errs.Unsupported, "", "", errors.New("the request cannot be forwarded to the under-store"))

// forward sends a request. If the server refuses it, that is an error beside the reply.
func (s *Server) forward(ctx context.Context, r s3call.Request) (s3call.Reply, error) {
	if s.forwarder == nil {
		return s3call.Reply{}, errNotForwarded
	}
	reply, err := s.forwarder.Forward(ctx, r)
	if errors.Is(err, errs.Unsupported) {
		return reply, errors.Join(errNotForwarded, err)
	}
	return reply, errors.Join(err, refusalIn(reply))
}

func refusalIn(reply s3call.Reply) error {
	if reply.Code == "" {
		return nil
	}
	return &apiError{status: reply.Status, code: reply.Code, message: reply.Message}
}

// request returns the call as an operation on a path, with the parameters and headers that this
// takes.
func (c *call) request(op s3call.Op, path string) s3call.Request {
	r, spec := s3call.Request{Op: op, Path: path, Query: map[string]string{}, Header: map[string]string{}}, op.Spec()
	for name := range c.query {
		if spec.TakesParameter(name) {
			r.Query[name] = c.query.Get(name)
		}
	}
	for name, value := range headersOf(c.r.Header) {
		if spec.TakesHeader(name) {
			r.Header[name] = value
		}
	}
	return r
}

// relay forwards a request about the call's object, and answers with the reply.
func (s *Server) relay(ctx context.Context, c *call, r s3call.Request) error {
	reply, err := s.forward(ctx, r)
	if err != nil {
		return err
	}
	return c.answerWith(reply, c.rename)
}

// answerWith answers with a reply, whose document gets the names that the client knows.
func (c *call) answerWith(reply s3call.Reply, rename renameFunc) error {
	if len(reply.Body) == 0 {
		c.setHeaders(reply.Header)
		c.begin(reply.Status)
		return nil
	}
	body, err := c.documentOf(reply, rename)
	if err != nil {
		return err
	}
	c.setHeaders(c.late)
	return c.document(body)
}

// renameFunc returns the text that an element of a document is to have.
type renameFunc func(element, text string) string

// rename is the renameFunc of a document about the call's object.
func (c *call) rename(element, text string) string {
	switch element {
	case "Bucket", "Name":
		return c.bucket
	case "Key":
		if c.op != opGetTagging { // where it is that of a tag
			return c.key
		}
	case "Location":
		return c.location()
	case "ID", "DisplayName": // of the under-store's credentials
		return ownerID
	}
	return text
}

// location returns the URL of the call's object.
func (c *call) location() string {
	scheme := "http://"
	if c.encrypted {
		scheme = "https://"
	}
	return scheme + c.r.Host + encode(c.r.URL.Path, true)
}

// documentOf returns the document of a reply with its texts renamed, and keeps its headers.
func (c *call) documentOf(reply s3call.Reply, rename renameFunc) ([]byte, error) {
	c.late = reply.Header
	delete(c.late, "content-type")
	delete(c.late, "content-length")
	out, d := bytes.NewBufferString(xml.Header), xml.NewDecoder(bytes.NewReader(reply.Body))
	for element, inRoot := "", false; ; {
		from := d.InputOffset()
		token, err := d.RawToken()
		if errors.Is(err, io.EOF) && inRoot {
			return out.Bytes(), nil
		}
		if err != nil { // servers send the status 200 before they begin the work
			return nil, &apiError{status: http.StatusServiceUnavailable, code: codeUnavailable, message: "The under-store's answer cannot be read: " + err.Error()}
		}
		switch t := token.(type) {
		case xml.StartElement:
			element, inRoot = t.Name.Local, true
		case xml.EndElement:
			element = ""
		case xml.CharData:
			if text := rename(element, string(t)); text != string(t) {
				_ = xml.EscapeText(out, []byte(text)) // a Buffer takes everything
				continue
			}
		}
		if inRoot {
			out.Write(reply.Body[from:d.InputOffset()])
		}
	}
}

// tree is the directory in which the prefix of a forwarded listing ends.
type tree struct {
	b    *binding
	dir  string
	rest string // of the prefix
}

func (b *binding) treeOf(prefix string) tree {
	rel, inside := strings.CutPrefix(prefix, b.prefix)
	if !inside {
		return tree{b: b, dir: b.path}
	}
	if at := strings.LastIndexByte(rel, '/'); at >= 0 && isPath(rel[:at]) {
		return tree{b, b.below(rel[:at]), rel[at+1:]}
	}
	return tree{b, b.path, rel}
}

// relayListing forwards a listing of versions or uploads, and answers with the reply.
func (s *Server) relayListing(ctx context.Context, c *call, op s3call.Op, t tree) error {
	ours, theirs := t.b.key(t.dir, true), t.b.stores.originPrefix(t.dir)
	r := c.request(op, t.dir)
	r.Query["prefix"] = t.rest
	switch after, inside := strings.CutPrefix(r.Query["key-marker"], ours); {
	case r.Query["key-marker"] == "", !inside && after < ours:
		delete(r.Query, "key-marker")
	case inside:
		r.Query["key-marker"] = after
	default:
		r.Query["key-marker"] = lastKey
	}
	reply, err := s.forward(ctx, r)
	if err != nil {
		return err
	}
	encoded := bytes.Contains(reply.Body, []byte("<EncodingType>url<"))
	return c.answerWith(reply, func(element, text string) string {
		switch element {
		case "Key", "Prefix", "KeyMarker", "NextKeyMarker":
			return replacePrefix(text, theirs, ours, encoded)
		default:
			return c.rename(element, text)
		}
	})
}

// replacePrefix gives a key another prefix. encoded says that it is written as in a URL.
func replacePrefix(key, old, prefix string, encoded bool) string {
	if old == prefix {
		return key
	}
	if plain, err := url.QueryUnescape(key); err == nil && encoded {
		return encode(replacePrefix(plain, old, prefix, false), true)
	}
	return prefix + strings.TrimPrefix(key, old)
}
