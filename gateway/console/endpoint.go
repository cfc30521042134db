package console

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"unicode/utf8"
)

// route is one operation of the API.
type route struct {
	method, path  string
	name, summary string // for the OpenAPI file
	endpoint
	params []param // of the query
}

// endpoint is a handler with the types of what it takes and sends.
type endpoint struct {
	handle       handler
	body, answer reflect.Type // body is nil if it takes none
	status       int
	contentType  string
}

// param is a parameter of a query.
type param struct {
	name, about string
	kind        string // "string", "boolean" or "integer"
	required    bool
	least, most int // of an integer
}

// serve refuses a query that the route does not describe, so that no misspelled parameter
// goes unnoticed, and handlers need not check theirs.
func (rt route) serve(w http.ResponseWriter, r *http.Request) error {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return invalid("the query cannot be read: %w", err)
	}
	if !utf8.ValidString(r.URL.Path) {
		return invalid("the ID is not UTF-8")
	}
	for _, p := range rt.params {
		if err := p.check(query[p.name]); err != nil {
			return err
		}
		delete(query, p.name)
	}
	if len(query) > 0 {
		return invalid("unknown parameters: %.40q", slices.Sorted(maps.Keys(query)))
	}
	return rt.handle(w, r)
}

func (p param) check(values []string) error {
	switch {
	case len(values) == 0 && !p.required:
	case len(values) != 1:
		return invalid("the parameter %s must be given once", p.name)
	case p.kind == "boolean" && values[0] != "true" && values[0] != "false":
		return invalid("%s=%.40q: want true or false", p.name, values[0])
	case p.kind == "integer":
		if n, err := strconv.Atoi(values[0]); err != nil || n < p.least || n > p.most {
			return invalid("%s=%.40q: want %d to %d", p.name, values[0], p.least, p.most)
		}
	}
	return nil
}

// number returns an integer of a query, or otherwise if it is not given.
func number(r *http.Request, name string, otherwise int) int {
	if n, err := strconv.Atoi(r.URL.Query().Get(name)); err == nil {
		return n
	}
	return otherwise
}

func pathOf(r *http.Request) string { return r.URL.Query().Get("path") }

// answers makes an endpoint that sends what f returns as JSON.
func answers[T any](f func(*http.Request) (T, error)) endpoint { return answersWith(http.StatusOK, f) }

func answersWith[T any](status int, f func(*http.Request) (T, error)) endpoint {
	handle := func(w http.ResponseWriter, r *http.Request) error {
		v, err := f(r)
		if err == nil {
			writeJSON(w, status, jsonType, v)
		}
		return err
	}
	return endpoint{handle: handle, answer: reflect.TypeFor[T](), status: status, contentType: jsonType}
}

// takes is answersWith for a request that has a JSON object as its body.
func takes[Body, T any](status int, f func(*http.Request, Body) (T, error)) endpoint {
	e := answersWith(status, func(r *http.Request) (none T, _ error) {
		var body Body
		if err := decode(r.Body, &body); err != nil {
			return none, err
		}
		return f(r, body)
	})
	e.body = reflect.TypeFor[Body]()
	return e
}

// These make endpoints of the SDK's calls.

func plain[T any](f func(context.Context) (T, error)) endpoint {
	return answers(func(r *http.Request) (T, error) { return f(r.Context()) })
}

func list[T any](f func(context.Context) ([]T, error)) endpoint {
	return answers(func(r *http.Request) ([]T, error) {
		all, err := f(r.Context())
		return append([]T{}, all...), err // never null
	})
}

func byPath[T any](f func(context.Context, string) (T, error)) endpoint {
	return answers(func(r *http.Request) (T, error) { return f(r.Context(), pathOf(r)) })
}

func byID[T any](f func(context.Context, string) (T, error)) endpoint {
	return answers(func(r *http.Request) (T, error) { return f(r.Context(), r.PathValue("id")) })
}
