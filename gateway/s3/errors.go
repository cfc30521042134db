package s3

import (
	"bytes"
	"encoding/xml"
	"errors"
	"net/http"
	"strconv"

	"millrace/internal/errs"
)

// apiError is a failure as S3 clients understand it.
type apiError struct {
	status  int
	code    string
	message string
	// details are further elements of the document.
	details []detail
}

type detail struct{ name, value string }

// Error returns code and message.
func (e *apiError) Error() string { return e.code + ": " + e.message }

// The codes that are used in more than one place.
const (
	codeAccessDenied   = "AccessDenied"
	codeInvalidRequest = "InvalidRequest"
	codeInvalidArg     = "InvalidArgument"
	codeNotImplemented = "NotImplemented"
	codeNoSuchKey      = "NoSuchKey"
	codeUnavailable    = "ServiceUnavailable"
)

const askDirectly = "Ask the under-store directly, without AWS_ENDPOINT_URL_S3."

func denied(message string) *apiError {
	return &apiError{status: http.StatusForbidden, code: codeAccessDenied, message: message}
}

func invalid(code, message string, details ...detail) *apiError {
	return &apiError{status: http.StatusBadRequest, code: code, message: message, details: details}
}

func conflict(code, message string) *apiError {
	return &apiError{status: http.StatusConflict, code: code, message: message}
}

func noVersions() *apiError {
	return notImplemented("Millrace reads and changes the current version of an object alone. " + askDirectly)
}

func notImplemented(message string) *apiError {
	return &apiError{status: http.StatusNotImplemented, code: codeNotImplemented, message: message}
}

func noSuchKey(key string) *apiError {
	return &apiError{
		status: http.StatusNotFound, code: codeNoSuchKey, message: "The specified key does not exist.",
		details: []detail{{"Key", key}},
	}
}

// apiErrorOf translates what the SDK returns. For writes, writeError comes first.
func apiErrorOf(err error) *apiError {
	if own, ok := errors.AsType[*apiError](err); ok {
		return own
	}
	e := &apiError{status: http.StatusInternalServerError, code: "InternalError", message: err.Error()}
	switch errs.KindOf(err) {
	case errs.NotFound, errs.NotDir, errs.IsDir:
		e.status, e.code = http.StatusNotFound, codeNoSuchKey
	case errs.Permission, errs.ReadOnly:
		e.status, e.code = http.StatusForbidden, codeAccessDenied
	case errs.Invalid:
		e.status, e.code = http.StatusBadRequest, codeInvalidArg
	case errs.Unsupported, errs.CrossStore:
		e.status, e.code = http.StatusNotImplemented, codeNotImplemented
	case errs.Archived:
		e.status, e.code = http.StatusForbidden, "InvalidObjectState"
	case errs.Exists, errs.NotEmpty:
		e.status, e.code = http.StatusConflict, "OperationAborted"
	case errs.Throttled:
		e.status, e.code = http.StatusServiceUnavailable, "SlowDown"
	case errs.Unavailable, errs.NotLeader, errs.Timeout, errs.Canceled, errs.Busy, errs.NoSpace, errs.NotCached, errs.Stale, errs.Incompatible:
		// Clients try again.
		e.status, e.code = http.StatusServiceUnavailable, codeUnavailable
	case errs.Unknown, errs.Corrupt, errs.Internal:
	}
	return e
}

// document returns the error as XML.
func (e *apiError) document(resource, requestID string) []byte {
	var b bytes.Buffer
	b.WriteString(xml.Header + "<Error>")
	element(&b, "Code", e.code)
	element(&b, "Message", e.message)
	element(&b, "Resource", resource)
	for _, d := range e.details {
		element(&b, d.name, d.value)
	}
	element(&b, "RequestId", requestID)
	b.WriteString("</Error>")
	return b.Bytes()
}

// element writes an element that holds text.
func element(b *bytes.Buffer, name, text string) {
	b.WriteString("<" + name + ">")
	_ = xml.EscapeText(b, []byte(text)) // a Buffer takes everything
	b.WriteString("</" + name + ">")
}

// refuse answers with an error, before anything of an answer was sent.
func (c *call) refuse(err error) {
	e := apiErrorOf(err)
	h := c.w.Header()
	if c.r.Method == http.MethodHead {
		// The answer to a HEAD has no document; some clients show these.
		h.Set("X-Amz-Error-Code", e.code)
		h.Set("X-Amz-Error-Message", headerText(e.message))
	}
	for _, name := range []string{"ETag", "Last-Modified", "Accept-Ranges", "Content-Range"} {
		delete(h, name)
	}
	body := e.document(c.r.URL.Path, c.id)
	h.Set("Content-Type", "application/xml")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	c.begin(e.status)
	if c.r.Method != http.MethodHead {
		_, _ = c.w.Write(body) // fails only if the client is gone
	}
}

// headerText makes a message fit for a header.
func headerText(s string) string {
	b := []byte(s)
	for i, c := range b {
		if c < ' ' || c >= 0x7f {
			b[i] = '?'
		}
	}
	return string(b)
}
