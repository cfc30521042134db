package s3fs

import (
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"

	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

// memoryBucket is a bucket in memory that can be written to, and of which one
// directory may not be listed.
type memoryBucket struct {
	server *testenv.MemoryS3

	mu        sync.Mutex
	objects   map[string]string
	forbidden string // what the keys of that directory begin with; "": none
}

// ServeHTTP refuses lists as a policy does.
func (b *memoryBucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	b.mu.Lock()
	forbidden := b.forbidden
	b.mu.Unlock()
	q := r.URL.Query()
	prefix, flat := q.Get("prefix"), q.Get("delimiter") == ""
	if forbidden != "" && q.Has("list-type") && (strings.HasPrefix(prefix, forbidden) || (flat && strings.HasPrefix(forbidden, prefix))) {
		answerError(w, http.StatusForbidden, "AccessDenied", "no")
		return
	}
	b.server.ServeHTTP(w, r)
}

func (b *memoryBucket) change(f func(objects map[string]string)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f(b.objects)
	b.server.SetBucket("bucket", testenv.NewObjects(b.objects))
}

func (b *memoryBucket) put(key string, data []byte) {
	b.change(func(objects map[string]string) { objects[key] = string(data) })
}

// TestConformanceInMemory runs the suite against a server that holds keys of
// any bytes and refuses lists as a policy does.
func TestConformanceInMemory(t *testing.T) {
	empty := func(t *testing.T) ufstest.Fixture {
		t.Helper()
		b := &memoryBucket{server: testenv.NewMemoryS3(), objects: map[string]string{"pre": "beside", "pre-/x": "beside"}}
		b.change(func(map[string]string) {})
		endpoint := fakeEndpoint(t, b.ServeHTTP)
		open := func(t testing.TB, observer ufs.Observer, more map[string]string) *Store {
			t.Helper()
			options := setKeys(t, endpoint)
			maps.Copy(options, more)
			s, err := open(t.Context(), ufs.Config{URI: "s3://bucket/pre", Options: options, Observer: observer})
			if err != nil {
				t.Fatal(err)
			}
			s.bucket.PageSize = 20
			return s
		}
		return ufstest.Fixture{
			PageSize: 20,
			Open:     func(t testing.TB, observer ufs.Observer) ufs.Store { t.Helper(); return open(t, observer, nil) },
			OpenWith: func(t testing.TB, more map[string]string) ufs.Store { t.Helper(); return open(t, nil, more) },
			Put:      func(_ testing.TB, path string, data []byte) { b.put("pre/"+path, data) },
			PutMany: func(_ testing.TB, n int, object func(int) (string, []byte)) {
				b.change(func(objects map[string]string) {
					for i := range n {
						path, data := object(i)
						objects["pre/"+path] = string(data)
					}
				})
			},
			Delete: func(_ testing.TB, path string) {
				b.change(func(objects map[string]string) { delete(objects, "pre/"+path) })
			},
			Mkdir: func(_ testing.TB, path string) { b.put("pre/"+path+"/", nil) },
			PutNoPath: func(_ testing.TB, dir string) string {
				b.put("pre/"+dir+"//x", nil)
				return dir + "//x"
			},
			Forbid: func(_ testing.TB, dir string) {
				b.mu.Lock()
				defer b.mu.Unlock()
				b.forbidden = "pre/" + dir + "/"
			},
		}
	}
	ufstest.Run(t, empty)
	ufstest.RunLeftOut(t, empty)
}
