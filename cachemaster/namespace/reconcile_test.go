package namespace

import (
	"errors"
	"fmt"
	"iter"
	"path"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
)

// listedWorld is a store that changes behind the back of a namespace, and a client of that.
type listedWorld struct {
	store *memufs.Store
	n     *Namespace
	sizes map[string]int64 // of the files that are there; each version has another
	// held is what the client was last told of a path, and has had no invalidation of; 0: missing.
	held chan map[string]int64
}

func (w *listedWorld) withHeld(f func(map[string]int64)) {
	held := <-w.held
	defer func() { w.held <- held }()
	f(held)
}

func (w *listedWorld) stat(t *rapid.T, p string) int64 {
	f, err := w.n.Stat(t.Context(), p, false)
	if err != nil && !errors.Is(err, errs.NotFound) {
		t.Fatal(err)
	}
	w.withHeld(func(held map[string]int64) { held[p] = f.Info.Size })
	return f.Info.Size
}

// list lists a part of dir. If the store was asked, it returns the key up to which that has come.
func (w *listedWorld) list(t *rapid.T, files iter.Seq2[File, error], want int) (upTo string) {
	_, before := w.store.Asked()
	upTo = afterAll
	for f, err := range files {
		if err != nil && !errors.Is(err, errs.NotFound) {
			t.Fatal(err)
		}
		if want--; want == 0 && err == nil {
			upTo = f.Key()
			break
		}
	}
	if _, after := w.store.Asked(); after == before {
		return ""
	}
	return upTo
}

// TestListsAreNeverAheadOfLookups: whatever a listing has passed is answered as it is, by the
// namespace and by a client that follows its invalidations.
func TestListsAreNeverAheadOfLookups(t *testing.T) {
	t.Parallel()
	dirs := []string{"/", "/d", "/d/e", "/d-e", "/d/e/f", "/z"}
	var paths []string
	for _, dir := range dirs {
		paths = append(paths, path.Join(dir, "a"), path.Join(dir, "e.x"), path.Join(dir, "y"))
	}
	cfg := DefaultConfig()
	cfg.ListAheadLooks = 0
	outer := t
	rapid.Check(t, func(t *rapid.T) {
		w := &listedWorld{store: memufs.New(map[string]string{}), sizes: map[string]int64{}, held: make(chan map[string]int64, 1)}
		w.held <- map[string]int64{}
		w.n = bareNamespace(outer, cfg, w.store, rapid.SampledFrom([]fsm.Freshness{fsm.FreshTTL, fsm.FreshNever}).Draw(t, "freshness"))
		defer w.n.Close()
		w.n.OnChange(func(changed []string) {
			w.withHeld(func(held map[string]int64) {
				for _, p := range changed {
					delete(held, p)
				}
			})
		})
		file, versions := rapid.SampledFrom(paths), int64(0)
		t.Repeat(map[string]func(*rapid.T){
			"write": func(t *rapid.T) {
				p := file.Draw(t, "file")
				versions++
				w.sizes[p] = versions
				w.store.Set(p[1:], strings.Repeat("x", int(versions)))
			},
			"remove": func(t *rapid.T) {
				p := file.Draw(t, "file")
				delete(w.sizes, p)
				w.store.Remove(p[1:])
			},
			"stat": func(t *rapid.T) { w.stat(t, file.Draw(t, "file")) },
			"list": func(t *rapid.T) {
				dir, how := rapid.SampledFrom(dirs).Draw(t, "dir"), rapid.IntRange(0, 2).Draw(t, "how")
				part := Part{
					Prefix: rapid.SampledFrom([]string{"", "", "e"}).Draw(t, "prefix"), Want: rapid.IntRange(0, 3).Draw(t, "want"),
					After: rapid.OneOf(rapid.Just(""), file).Draw(t, "after"),
				}
				files := w.n.Files(t.Context(), dir, part, nil)
				switch how {
				case 1:
					files = w.n.Ordered(t.Context(), dir, part, nil)
				case 2:
					part, files = Part{}, w.n.Children(t.Context(), dir, nil)
				}
				upTo := w.list(t, files, part.Want)
				for _, p := range paths {
					if !strings.HasPrefix(p, below(dir)+part.Prefix) || p <= part.After || p > upTo || how > 0 && path.Dir(p) != dir {
						continue
					}
					w.withHeld(func(held map[string]int64) {
						if size, ok := held[p]; ok && size > 0 && size != w.sizes[p] {
							t.Fatalf("the client still has version %d of %s, not %d", size, p, w.sizes[p])
						}
					})
					if size := w.stat(t, p); size != w.sizes[p] {
						t.Fatalf("a lookup finds version %d of %s, not %d", size, p, w.sizes[p])
					}
				}
			},
		})
	})
}

// A listing that finds what is cached invalidates nothing, and one change invalidates one name.
func TestListingsInvalidateWhatDiffers(t *testing.T) {
	t.Parallel()
	s, paths := folders(3, 10)
	n := bareNamespace(t, DefaultConfig(), s, fsm.FreshTTL)
	var told []string
	n.OnChange(func(changed []string) { told = append(told, changed...) })
	walk := func() {
		for _, err := range n.Files(t.Context(), "/", Part{}, nil) {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	look(t, n, paths[0][0])
	list(t, n, "/")
	list(t, n, "/d001")
	walk()
	s.Set(paths[1][4][1:], "another version")
	walk()
	walk()
	if got := fmt.Sprint(told); got != "["+paths[1][4]+"]" {
		t.Errorf("invalidated %s", got)
	}
	s.Requests()
	look(t, n, paths[1][3], paths[1][5])
	wantAsked(t, "the other names of the directory", s, 0, 0)
}

// Clients are not told of an Expire, so the next listing must still tell them what differs.
func TestExpiredAnswersAreStillCompared(t *testing.T) {
	t.Parallel()
	for _, recursive := range []bool{false, true} {
		s, paths := folders(2, 3)
		n := bareNamespace(t, DefaultConfig(), s, fsm.FreshNever)
		var told []string
		n.OnChange(func(changed []string) { told = append(told, changed...) })
		list(t, n, "/d000")
		list(t, n, "/d001")
		s.Set(paths[1][2][1:], "another version")
		s.Requests()
		if err := n.Expire("/d001", recursive); err != nil {
			t.Fatal(err)
		}
		list(t, n, "/d000")
		wantAsked(t, "Expire, and another directory", s, 0, 0)
		list(t, n, "/d001")
		list(t, n, "/d001")
		wantAsked(t, "the expired directory", s, 0, 1)
		if got := fmt.Sprint(told); got != "["+paths[1][2]+"]" {
			t.Errorf("recursive %v: invalidated %s", recursive, got)
		}
	}
}
