package console

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/url"
	"reflect"
	"testing"
	"testing/iotest"
)

// FuzzBody: what is accepted is one JSON value and means what json.Unmarshal says, anything else is
// the caller's fault, and the values are counted as a JSON parser sees them.
func FuzzBody(f *testing.F) {
	f.Add([]byte(`{"paths":["/a,:\"","\\"],"paths_base64":["/w=="],"globs":["*"],"options":{"replicas":2,"include":["x"]}} `))
	f.Add([]byte(`{"settings":{"pin":"ssd"}}`))
	f.Add([]byte(`{}]`))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, rt := range new(Server).routes() {
			if rt.body == nil {
				continue
			}
			got, want := reflect.New(rt.body).Interface(), reflect.New(rt.body).Interface()
			if err := decode(iotest.HalfReader(bytes.NewReader(b)), got); err != nil {
				if problemOf(err).Kind != "invalid" {
					t.Errorf("%s: %v", rt.name, err)
				}
			} else if err := json.Unmarshal(b, want); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s: %+v, want %+v, %v", rt.name, got, want, err)
			}
		}
		list, err := json.Marshal([]string{string(b), string(b)})
		counter := &countingReader{from: bytes.NewReader(list)}
		if err == nil {
			err = json.NewDecoder(iotest.OneByteReader(counter)).Decode(new(any))
		}
		if len(list) <= maxBody && (err != nil || counter.commas != 1 || counter.colons != 0) {
			t.Errorf("%s: %+v, %v", list, counter, err)
		}
	})
}

// FuzzQuery: a handler sees only the parameters of its route, once each and within their ranges.
func FuzzQuery(f *testing.F) {
	f.Add("path=%2Fa%ff&limit=10&recursive=true&after=x")
	f.Add("offset=%2B1&limit=1")
	f.Fuzz(func(t *testing.T, query string) {
		for _, rt := range new(Server).routes() {
			rt.handle = func(_ http.ResponseWriter, r *http.Request) error {
				values := r.URL.Query()
				for _, p := range rt.params {
					if n := number(r, p.name, p.least); len(values[p.name]) > 1 || p.required && !values.Has(p.name) || p.kind == "integer" && (n < p.least || n > p.most) {
						t.Errorf("%s gets %s=%q", rt.name, p.name, values[p.name])
					}
					values.Del(p.name)
				}
				if len(values) > 0 {
					t.Errorf("%s gets %q", rt.name, values)
				}
				return nil
			}
			if err := rt.serve(nil, &http.Request{URL: &url.URL{RawQuery: query}}); err != nil && problemOf(err).Status != http.StatusBadRequest {
				t.Errorf("%s: %v", rt.name, err)
			}
		}
	})
}
