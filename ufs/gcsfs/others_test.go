package gcsfs

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

// These test buckets and objects with what the emulator does not know.

// amend has the server answer, and changes the document.
func amend(w http.ResponseWriter, r *http.Request, server http.Handler, change func(document map[string]any)) {
	answer, document := httptest.NewRecorder(), make(map[string]any)
	if server.ServeHTTP(answer, r); json.Unmarshal(answer.Body.Bytes(), &document) == nil && answer.Code == http.StatusOK {
		change(document)
	}
	w.WriteHeader(answer.Code)
	_ = json.NewEncoder(w).Encode(document)
}

func bodyOf(r *http.Request) []byte {
	data, _ := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(data))
	return data
}

// folders are those of a hierarchical bucket, by their keys.
type folders struct {
	mu  sync.Mutex
	all map[string]bool
}

func (f *folders) serve(w http.ResponseWriter, r *http.Request, server http.Handler) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch _, key, isFolder := strings.Cut(r.URL.Path, "/folders/"); {
	case strings.HasSuffix(r.URL.Path, "/storageLayout"):
		_, _ = io.WriteString(w, `{"hierarchicalNamespace":{"enabled":true}}`)
	case isFolder && !f.all[key]:
		http.Error(w, `{"error":{"message":"no such folder"}}`, http.StatusNotFound)
	case isFolder && r.Method == http.MethodDelete:
		delete(f.all, key)
	case isFolder:
		_, _ = io.WriteString(w, `{}`)
	case r.URL.Query().Get("includeFoldersAsPrefixes") == "true":
		amend(w, r, server, func(page map[string]any) {
			dirs, _ := page["prefixes"].([]any)
			for key := range f.all {
				if rest, ok := strings.CutPrefix(key, r.URL.Query().Get("prefix")); ok && strings.Count(rest, "/") == 1 && !slices.Contains(dirs, any(key)) {
					dirs = append(dirs, key)
				}
			}
			page["prefixes"] = dirs
		})
	default:
		server.ServeHTTP(w, r)
	}
}

func testFolders(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	w := suiteOf(c).Fixture(t).Writing(t, nil)
	root := w.Store.(*store).bucket.Prefix
	f := &folders{all: map[string]bool{root + "a/": true, root + "a/empty/": true, root + "full/": true}}
	c.Intercept(f.serve)
	file := w.Create(t, "full/f", "x")
	var keys []string
	for info, err := range w.List(t.Context(), "", ufs.ListOptions{Recursive: true, Markers: true}) {
		ufstest.Must(t, err)
		keys = append(keys, info.Key())
	}
	if !slices.Equal(keys, []string{"a/empty/", "full/f"}) {
		t.Errorf("the tree is %q", keys)
	}
	w.WantNames(t, "", "a/", "full/")
	if err := w.Remove(t.Context(), ufs.Info{Path: "a", Type: ufs.Dir}, false); !errors.Is(err, errs.NotEmpty) {
		t.Errorf("the removal of a folder with another: %v", err)
	}
	ufstest.Must(t, w.Remove(t.Context(), file, false))
	for _, name := range []string{"a/empty", "a", "full"} {
		dir, err := w.Stat(t.Context(), name)
		ufstest.Must(t, err)
		ufstest.Must(t, w.Remove(t.Context(), dir, false))
	}
	if w.WantNames(t, ""); len(f.all) > 0 {
		t.Errorf("these folders are left: %v", f.all)
	}
}

// In a cold bucket only the whole object is cold.
func testClasses(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	var mu sync.Mutex
	written := make(map[string]int) // objects with bytes, by their classes
	c.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if r.Method != http.MethodPost {
			server.ServeHTTP(w, r)
			return
		}
		class := "COLDLINE"
		if found := regexp.MustCompile(`"storageClass":"(\w+)"`).FindSubmatch(bodyOf(r)); found != nil {
			class = string(found[1])
		}
		if strings.HasSuffix(r.URL.Path, "/compose") && class != standard {
			t.Errorf("standard parts are composed into the class %s", class)
		}
		amend(w, r, server, func(made map[string]any) {
			mu.Lock()
			defer mu.Unlock()
			if made["storageClass"] = class; cmp.Or(made["size"], any("0")) != "0" || made["resource"] != nil {
				written[class]++
			}
		})
	})
	w := suiteOf(c).Fixture(t).Writing(t, nil)
	w.Store.(*store).bucket.WholeLimit = 10
	data := ufstest.Text(1, 30)
	if w.Want(t, w.Create(t, "f", data), data); !maps.Equal(written, map[string]int{standard: 4, "COLDLINE": 1}) {
		t.Errorf("written were %v", written)
	}
}

func testRenameKeepsAll(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	has := map[string]any{
		"storageClass": "COLDLINE", "customTime": "2026-01-02T03:04:05Z",
		"acl": []any{map[string]any{"entity": "user-ann", "role": "OWNER"}}, "metadata": map[string]any{"Two words": "kept"},
	}
	sent := make(chan []byte, 1)
	w := suiteOf(c).Fixture(t).Writing(t, nil)
	info := w.Create(t, "a", "x")
	c.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if strings.Contains(r.URL.Path, "/rewriteTo/") {
			sent <- bodyOf(r)
		}
		if r.URL.Query().Get("projection") == "full" {
			amend(w, r, server, func(o map[string]any) { maps.Copy(o, has) })
		} else {
			server.ServeHTTP(w, r)
		}
	})
	_, err := w.Rename(t.Context(), info, ufs.Draft{Path: "b"}, ufs.Absent)
	ufstest.Must(t, err)
	var got map[string]any
	ufstest.Must(t, json.Unmarshal(<-sent, &got))
	for name, want := range has {
		if !reflect.DeepEqual(got[name], want) {
			t.Errorf("%s is %v, want %v", name, got[name], want)
		}
	}
}
