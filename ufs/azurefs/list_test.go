package azurefs

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"unicode/utf16"

	"millrace/internal/attr"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

// lister lists as Azure does, for credentials that may not ask about the account. No emulator has a hierarchical namespace.
type lister struct {
	tree, takesStart bool
	folders          map[string]bool // all names; true for those of folders
	entries          atomic.Int64    // that it has sent
	put              atomic.Pointer[string]
}

func (l *lister) compare(a, b string) int {
	if l.tree {
		a, b = strings.ReplaceAll(a, "/", "\x00"), strings.ReplaceAll(b, "/", "\x00")
	}
	return slices.Compare(utf16.Encode([]rune(a)), utf16.Encode([]rune(b)))
}

func (l *lister) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q, name := r.URL.Query(), strings.TrimPrefix(r.URL.Path, "/box/")
	refuse := func(status int, code string) {
		w.Header().Set("X-Ms-Error-Code", code)
		w.WriteHeader(status)
	}
	w.Header().Set("ETag", `"1"`)
	switch isFolder, found := l.folders[name]; {
	case q.Get("restype") == "account":
		refuse(http.StatusForbidden, "AuthorizationPermissionMismatch")
	case strings.Contains(q.Get("include"), "permissions") && !l.tree:
		refuse(http.StatusBadRequest, "InvalidQueryParameterValue")
	case q.Get("comp") == "list":
		l.list(w, q)
	case r.Method == http.MethodPut:
		l.put.Store(&name)
		w.WriteHeader(http.StatusCreated)
	case !found:
		refuse(http.StatusNotFound, "BlobNotFound")
	case isFolder:
		w.Header().Set("X-Ms-Meta-hdi_isfolder", "true")
		w.Header().Set("Content-Length", "0")
	default:
		w.Header().Set("Content-Length", "1")
	}
}

func (l *lister) list(w io.Writer, q url.Values) {
	prefix, delimited := q.Get("prefix"), q.Has("delimiter")
	most, _ := strconv.Atoi(q.Get("maxresults"))
	start, _ := url.QueryUnescape(q.Get("marker"))
	if l.takesStart {
		start = cmp.Or(start, q.Get("startFrom"))
	}
	var page []string
	var marker string
	for _, name := range slices.SortedFunc(maps.Keys(l.folders), l.compare) {
		rest, ok := strings.CutPrefix(name, prefix)
		if !ok || l.compare(name, start) < 0 {
			continue
		}
		item := "<Content-Length>1</Content-Length></Properties>"
		if l.folders[name] {
			item = "<Content-Length>0</Content-Length></Properties><Metadata><hdi_isfolder>true</hdi_isfolder></Metadata>"
		}
		if l.tree {
			item = "<ResourceType>file</ResourceType>" + item
		}
		item = "<Blob><Name>" + name + "</Name><Properties><Etag>1</Etag>" + item + "</Blob>"
		if first, _, deeper := strings.Cut(rest, "/"); delimited && (deeper || l.tree && l.folders[name]) {
			item = "<BlobPrefix><Name>" + prefix + first + "/</Name></BlobPrefix>"
		}
		if len(page) > 0 && page[len(page)-1] == item {
			continue
		} else if len(page) == most {
			marker = url.QueryEscape(name)
			break
		}
		page = append(page, item)
	}
	l.entries.Add(int64(len(page)))
	fmt.Fprintf(w, "<EnumerationResults><Blobs>%s</Blobs><NextMarker>%s</NextMarker></EnumerationResults>", strings.Join(page, ""), marker)
}

func (l *lister) open(t *testing.T, pageSize int) *store {
	t.Helper()
	setVariables(t)
	server := httptest.NewServer(l)
	t.Cleanup(server.Close)
	s, err := Open(t.Context(), ufs.Config{URI: "az://box", Options: map[string]string{"endpoint": server.URL, "anonymous": "true", "write": "through"}})
	ufstest.Must(t, err)
	t.Cleanup(func() { ufstest.Must(t, s.Close()) })
	s.(*store).bucket.PageSize = int32(pageSize)
	return s.(*store)
}

// fill adds a random directory, and returns the keys of its children, and those of a recursive list with markers.
func (l *lister) fill(random *rand.Rand, dir string, size int) (children, below []string) {
	letters := []string{"a", "b", "-", ".a", "é", "Ａ", "（", "😀", "🙂"}
	seen := make(map[string]bool)
	for range size {
		name := dir
		for range 1 + random.IntN(3) {
			name += letters[random.IntN(len(letters))]
		}
		if seen[name] {
			continue
		}
		if seen[name] = true; size < 2 || random.IntN(3) > 0 {
			l.folders[name], children, below = false, append(children, name), append(below, name)
			continue
		}
		_, more := l.fill(random, name+"/", random.IntN(size/2))
		if l.tree || len(more) == 0 || random.IntN(2) == 0 {
			l.folders[name] = true
		}
		if len(more) == 0 || l.folders[name] && !l.tree {
			below = append(below, name+"/")
		}
		children, below = append(children, name+"/"), append(below, more...)
	}
	return slices.Sorted(slices.Values(children)), slices.Sorted(slices.Values(below))
}

func keysOf(t *testing.T, s ufs.Store, opts ufs.ListOptions) (keys []string) {
	t.Helper()
	for info, err := range s.List(t.Context(), "", opts) {
		ufstest.Must(t, err)
		if keys = append(keys, info.Key()); len(keys) == opts.Want {
			break
		}
	}
	return keys
}

func TestListingsAreWholeAndInByteOrder(t *testing.T) {
	for seed := range uint64(24) {
		random := rand.New(rand.NewPCG(seed, 0))
		l := &lister{tree: seed%3 == 0, takesStart: seed%3 == 1, folders: make(map[string]bool)}
		children, below := l.fill(random, "", 16)
		s := l.open(t, 1+random.IntN(8))
		for recursive, all := range map[bool][]string{false: children, true: below} {
			for _, from := range []int{0, random.IntN(len(all)), random.IntN(len(all)), random.IntN(len(all))} {
				opts := ufs.ListOptions{Ordered: true, Recursive: recursive, Markers: recursive}
				if from > 0 {
					opts.After = all[from-1]
				}
				if got := keysOf(t, s, opts); !slices.Equal(got, all[from:]) {
					t.Errorf("seed %d, %+v:\n got %q\nwant %q", seed, opts, got, all[from:])
				}
			}
		}
	}
}

func TestHierarchicalListingIsResumedNearItsStart(t *testing.T) {
	const files, pageSize = 400, 20
	l := &lister{tree: true, folders: make(map[string]bool)}
	for i := range files {
		l.folders[fmt.Sprintf("f%03d0", i)] = false
	}
	s, all := l.open(t, pageSize), []string{""}
	for range files / pageSize {
		all = append(all, keysOf(t, s, ufs.ListOptions{Ordered: true, After: all[len(all)-1], Want: pageSize})...)
	}
	if !slices.Equal(all[1:], slices.Sorted(maps.Keys(l.folders))) || l.entries.Load() > 3*files {
		t.Errorf("%d names for %d entries of the server", len(all)-1, l.entries.Load())
	}
	l.folders["f0395"] = false // just before the place of a marker
	if got := keysOf(t, s, ufs.ListOptions{Ordered: true, After: "f0394", Want: 1}); got[0] != "f0395" {
		t.Errorf("a new name is skipped for %q", got)
	}
}

func TestKindOfAnEmptyContainer(t *testing.T) {
	for tree, want := range map[bool]string{false: "d/", true: "d"} {
		l := &lister{tree: tree}
		_, err := l.open(t, 10).Mkdir(t.Context(), "d", attr.Change{})
		if ufstest.Must(t, err); *l.put.Load() != want {
			t.Errorf("the directory is the blob %q, want %q", *l.put.Load(), want)
		}
	}
}
