package azurefs

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/net/http/httpguts"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/internal/ufskind"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func suiteOf(c *testenv.Cloud) ufstest.Cloud {
	return ufstest.Cloud{
		Cloud: c, Opener: Open,
		Takes: func(path string) bool { return ufskind.Azure().CheckName(path) == nil },
		Links: func(target string) []ufstest.Marked {
			return []ufstest.Marked{{Data: target, Name: "is_symlink", Value: "true"}, {Data: target, Name: "mode", Value: "0120777"}}
		},
		Tune: func(s ufs.Store, pageSize int) {
			b := s.(*store).bucket
			if b.PageSize = int32(pageSize); c.Emulator != nil {
				b.Pause = func(int, error) (time.Duration, error) { return 0, nil }
			}
		},
	}
}

func TestConformance(t *testing.T) {
	c := testenv.RealCloud("MILLRACE_TEST_AZURE")
	if c == nil {
		c = testenv.StartAzurite(t)
	}
	suiteOf(c).Run(t)
	if c.Emulator == nil {
		return
	}
	for name, test := range map[string]func(*testing.T, *testenv.Cloud){
		"FilesAreReadAgain":                 testFilesAreReadAgain,
		"RenameWithoutTheServer":            testRenameWithoutTheServer,
		"ResumedListSaysWhere":              testResumedListSaysWhere,
		"Folders":                           testFolders,
		"SameBytes":                         testSameBytes,
		"BlocksOfOthers":                    testBlocksOfOthers,
		"Archived":                          testArchived,
		"ACLs":                              testACLs,
		"DirectoriesOfAHierarchicalAccount": testDirectoriesOfAHierarchicalAccount,
	} {
		t.Run(name, func(t *testing.T) {
			defer c.Intercept(nil)
			test(t, c)
		})
	}
}

// Azurite by itself cannot copy.
func testRenameWithoutTheServer(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	testmode.Long(t)
	w := suiteOf(c).Fixture(t).Writing(t, c.Emulator.Options(c.Emulator.URL))
	for i, size := range []int{0, 1000, 17 << 20} {
		data := ufstest.Text(i, size)
		info, err := w.Rename(t.Context(), w.Create(t, "a", data), ufstest.NewDraft(strconv.Itoa(i)), ufs.Absent)
		ufstest.Must(t, err)
		w.Want(t, info, data)
	}
}

func testResumedListSaysWhere(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	testmode.Long(t)
	w := suiteOf(c).Fixture(t).Writing(t, nil)
	w.Create(t, "b", "x")
	c.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if q := r.URL.Query(); q.Get("comp") == "list" && q.Get("startFrom") != q.Get("prefix")+"a +" {
			t.Errorf("the list is asked for by %s", r.URL.RawQuery)
		}
		server.ServeHTTP(w, r)
	})
	var got []string
	for info, err := range w.List(t.Context(), "", ufs.ListOptions{After: "a +"}) {
		ufstest.Must(t, err)
		got = append(got, info.Path)
	}
	if !slices.Equal(got, []string{"b"}) {
		t.Errorf("got %q", got)
	}
}

// Hadoop's driver and blobfuse mark directories by blobs without a slash.
func testFolders(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	testmode.Long(t)
	f := suiteOf(c).Fixture(t)
	w := f.Writing(t, nil)
	for _, dir := range []string{"empty", "full"} {
		d := ufstest.NewDraft(dir)
		d.Headers = map[string]string{"x-amz-meta-hdi_isfolder": "true"}
		w.Write(t, d, ufs.Absent, "")
	}
	want := []string{}
	for i := range 12 { // more than a page, between a folder and its place in the order
		want = append(want, fmt.Sprintf("empty.%02d", i))
		w.Create(t, want[i], "x")
	}
	w.Create(t, "full/f", "x")
	keys := func(opts ufs.ListOptions) (all []string) {
		for info, err := range w.List(t.Context(), "", opts) {
			ufstest.Must(t, err)
			all = append(all, info.Key())
		}
		return all
	}
	if got := keys(ufs.ListOptions{Ordered: true}); !slices.Equal(got, append(want, "empty/", "full/")) {
		t.Errorf("the children are %q", got)
	}
	if got := keys(ufs.ListOptions{Recursive: true}); !slices.Equal(got, append(want, "full/f")) {
		t.Errorf("the files are %q", got)
	}
	dir, err := w.Stat(t.Context(), "empty")
	if err != nil || dir.Type != ufs.Dir {
		t.Fatalf("a folder is %+v, %v", dir, err)
	}
	w.WantNames(t, "empty")
	ufstest.Must(t, w.Remove(t.Context(), dir, false))
	if _, err := w.Stat(t.Context(), "empty"); !errors.Is(err, errs.NotFound) {
		t.Errorf("after its removal: %v", err)
	}
}

// No emulator has a hierarchical namespace, so this shows only what is sent to one.
func testDirectoriesOfAHierarchicalAccount(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	testmode.Long(t)
	c.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if r.URL.Query().Get("restype") == "account" {
			w.Header().Set("X-Ms-Is-Hns-Enabled", "true")
			return
		} else if strings.HasSuffix(r.URL.Path, "/") {
			t.Errorf("%s of a name that ends in a slash", r.Method)
		}
		server.ServeHTTP(w, r)
	})
	w := suiteOf(c).Fixture(t).Writing(t, nil)
	dir, err := w.Mkdir(t.Context(), "d", attr.Change{})
	ufstest.Must(t, err)
	ufstest.Must(t, w.Remove(t.Context(), w.Create(t, "d/f", "x"), false))
	dir, err = w.Rename(t.Context(), dir, ufstest.NewDraft("e"), ufs.Absent)
	ufstest.Must(t, err)
	w.WantNames(t, "", "e/")
	ufstest.Must(t, w.Remove(t.Context(), dir, false))
	w.WantNames(t, "")
}

func FuzzMetadataNames(f *testing.F) {
	for _, name := range []string{"a-b", "a_b", "_x2d_", "_x2d-", "_x2d", "9", "_", "_x"} {
		f.Add(name)
	}
	identifier := regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)
	f.Fuzz(func(t *testing.T, name string) {
		if name = strings.ToLower(name); httpguts.ValidHeaderFieldName(name) && (!identifier.MatchString(escape(name)) || unescape(escape(name)) != name) {
			t.Errorf("%q becomes %q, and then %q", name, escape(name), unescape(escape(name)))
		}
	})
}
