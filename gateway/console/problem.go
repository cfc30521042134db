package console

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"millrace/internal/errs"
)

// The types of what is sent.
const (
	jsonType    = "application/json"
	problemType = "application/problem+json"
	eventsType  = "text/event-stream"
)

// problem is an error as RFC 9457 has it, with its kind.
type problem struct {
	Status int    `json:"status"`
	Title  string `json:"title"`
	Kind   string `json:"kind" jsonschema:"For programs: not_found, permission, invalid, unavailable and so on."`
	Detail string `json:"detail" jsonschema:"For people: what failed, why, and what to do."`
}

// statusError is an error with another status than its kind has.
type statusError struct {
	error

	status int
}

func (e statusError) Unwrap() error { return e.error }

func invalid(format string, a ...any) error {
	return errs.E(errs.Invalid, "", "", fmt.Errorf(format, a...))
}

// translate returns the status of a kind, and its word, which is that of the local protocol.
func translate(k errs.Kind) (status int, word string) {
	switch k {
	case errs.NotFound:
		return http.StatusNotFound, "not_found"
	case errs.Permission:
		return http.StatusForbidden, "permission"
	case errs.ReadOnly:
		return http.StatusForbidden, "read_only"
	case errs.Invalid:
		return http.StatusBadRequest, "invalid"
	case errs.NotDir:
		return http.StatusBadRequest, "not_dir"
	case errs.IsDir:
		return http.StatusBadRequest, "is_dir"
	case errs.Exists:
		return http.StatusConflict, "exists"
	case errs.Busy:
		return http.StatusConflict, "busy"
	case errs.Stale:
		return http.StatusConflict, "stale"
	case errs.NoSpace:
		return http.StatusInsufficientStorage, "no_space"
	case errs.Throttled:
		return http.StatusTooManyRequests, "throttled"
	case errs.Unsupported, errs.Archived:
		return http.StatusNotImplemented, "unsupported"
	case errs.Timeout:
		return http.StatusGatewayTimeout, "timeout"
	case errs.Unavailable, errs.NotLeader, errs.Canceled, errs.Incompatible:
		return http.StatusServiceUnavailable, "unavailable"
	default:
		return http.StatusInternalServerError, "internal"
	}
}

func problemOf(err error) problem {
	status, word := translate(errs.KindOf(err))
	if e, ok := errors.AsType[statusError](err); ok {
		status = e.status
	}
	return problem{Status: status, Title: http.StatusText(status), Kind: word, Detail: err.Error()}
}

func writeProblem(w http.ResponseWriter, err error) {
	p := problemOf(err)
	if p.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="millrace"`) // this also gets the request into the audit log
	}
	writeJSON(w, p.Status, problemType, p)
}

func writeJSON(w http.ResponseWriter, status int, contentType string, v any) {
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // it fails only when the caller has gone
}
