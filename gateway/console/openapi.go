package console

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/google/jsonschema-go/jsonschema"

	"millrace/client"
)

type object = map[string]any

// OpenAPI returns the description of the API, in OpenAPI 3.1.
func OpenAPI() ([]byte, error) {
	c := &components{schemas: map[string]*jsonschema.Schema{}}
	paths := map[string]object{}
	for _, r := range new(Server).routes() {
		if paths[r.path] == nil {
			paths[r.path] = object{}
		}
		paths[r.path][strings.ToLower(r.method)] = c.operation(r)
	}
	failure := object{"description": "An error.", "content": c.content(problemType, reflect.TypeFor[problem]())}
	b, err := json.MarshalIndent(object{
		"openapi":  "3.1.0",
		"info":     object{"title": "Millrace", "version": "1", "description": "Every master serves this API. Later releases may add routes and fields."},
		"servers":  []object{{"url": apiRoot}},
		"paths":    paths,
		"security": []object{{}, {"token": []string{}}, {"certificate": []string{}}},
		"components": object{
			"schemas":         c.schemas,
			"responses":       object{"Problem": failure},
			"securitySchemes": object{"token": object{"type": "http", "scheme": "bearer"}, "certificate": object{"type": "mutualTLS"}},
		},
	}, "", "  ")
	return append(b, '\n'), errors.Join(c.err, err)
}

// components collects the schemas of struct types, by their names.
type components struct {
	schemas map[string]*jsonschema.Schema
	err     error
}

func (c *components) operation(r route) object {
	params := []object{}
	if strings.Contains(r.path, "{id}") {
		params = append(params, object{"name": "id", "in": "path", "required": true, "schema": object{"type": "string"}})
	}
	for _, p := range r.params {
		schema := object{"type": p.kind}
		if p.kind == "integer" {
			schema["minimum"], schema["maximum"] = p.least, p.most
		}
		params = append(params, object{"name": p.name, "in": "query", "required": p.required, "description": p.about, "schema": schema})
	}
	op := object{"operationId": r.name, "summary": r.summary, "parameters": params, "responses": object{
		strconv.Itoa(r.status): object{"description": http.StatusText(r.status), "content": c.content(r.contentType, r.answer)},
		"default":              object{"$ref": "#/components/responses/Problem"},
	}}
	if r.body != nil {
		op["requestBody"] = object{"required": true, "content": c.content(jsonType, r.body)}
	}
	return op
}

func (c *components) content(contentType string, t reflect.Type) object {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return object{contentType: object{"schema": c.schema(t)}}
}

// leftOut is the JSON form of client.LeftOut.
type leftOut struct {
	Path   string `json:"path"`
	Failed bool   `json:"failed"`
	Reason string `json:"reason"`
}

// schema describes a type. Structs are referred to by name, and lists are never null.
func (c *components) schema(t reflect.Type) *jsonschema.Schema {
	switch {
	case t == reflect.TypeFor[time.Time]():
		return &jsonschema.Schema{Type: "string", Format: "date-time"}
	case t == reflect.TypeFor[client.LeftOut]():
		return c.schema(reflect.TypeFor[leftOut]())
	case t.Kind() == reflect.Int64:
		return &jsonschema.Schema{Type: "integer", Format: "int64"}
	case t.Kind() == reflect.Slice:
		return &jsonschema.Schema{Type: "array", Items: c.schema(t.Elem())}
	case t.Kind() != reflect.Struct:
		return c.infer(t, nil)
	}
	fields := map[reflect.Type]*jsonschema.Schema{}
	for _, f := range reflect.VisibleFields(t) {
		if f.IsExported() && !f.Anonymous && f.Tag.Get("json") != "-" {
			fields[f.Type] = c.schema(f.Type)
		}
	}
	name := strings.ToUpper(t.Name()[:1]) + t.Name()[1:]
	c.schemas[name] = c.infer(t, fields)
	c.schemas[name].AdditionalProperties = nil // later releases may add fields
	for _, f := range reflect.VisibleFields(t) {
		key, optional := strings.CutSuffix(f.Tag.Get("json"), ",omitempty")
		if optional && f.Type.Kind() == reflect.Pointer && f.Type.Elem().Kind() == reflect.Struct {
			c.schemas[name].Properties[key] = c.schema(f.Type.Elem()) // it is left out, and never null
		}
	}
	return &jsonschema.Schema{Ref: "#/components/schemas/" + name}
}

func (c *components) infer(t reflect.Type, known map[reflect.Type]*jsonschema.Schema) *jsonschema.Schema {
	s, err := jsonschema.ForType(t, &jsonschema.ForOptions{TypeSchemas: known})
	c.err = errors.Join(c.err, err)
	return cmp.Or(s, &jsonschema.Schema{})
}
