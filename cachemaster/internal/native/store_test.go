package native

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/bbolt"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/internal/must"
	"millrace/ufs"
)

// oneTx is trees that stay in the overlay of one transaction.
type oneTx struct{ *tree.Tx }

func (o oneTx) Trees(read func(*tree.Tx) error) error { return read(o.Tx) }

// randomTree returns a store, and the keys of its files and of what is listed as a directory. Its
// names sort on both sides of the slash, and its root has several pages.
func randomTree(t *testing.T, random *rand.Rand) (_ Store, keys []string) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "db"), 0o600, &bbolt.Options{NoSync: true})
	must.OK(t, err)
	file, err := db.Begin(false)
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, file.Rollback()); must.OK(t, db.Close()) })
	tx := new(tree.Overlay).Begin(file)
	tx.AddVolume(1, 0, 0, 0)
	dirs := []string{""}
	for range 6 * pageSize {
		dir, name := dirs[random.IntN(2)*random.IntN(len(dirs))], "a"
		for range random.IntN(8) {
			name += string("-.0ab"[random.IntN(5)])
		}
		parent, err := tx.Resolve(1, dir, false)
		must.OK(t, err)
		made, key := &api.TreeMake{At: &api.TreeName{Dir: parent.ID, Name: []byte(name)}, Type: syscall.S_IFREG}, ufs.Join(dir, name)
		switch random.IntN(8) {
		case 0:
			made.Type, key = syscall.S_IFDIR, key+"/"
		case 1, 2:
			made.Type, made.Target, key = syscall.S_IFLNK, []byte("."), key+"/"
		case 3:
			made.Type, made.Target = syscall.S_IFLNK, []byte("nothing")
		}
		if tree.Failure(tx.Apply(&api.TreeOp{Volume: 1, Change: &api.TreeOp_Make{Make: made}})) != nil {
			continue // the name is taken
		}
		if keys = append(keys, key); made.GetType() == syscall.S_IFDIR {
			dirs = append(dirs, strings.TrimSuffix(key, "/"))
		}
	}
	slices.Sort(keys)
	return Store{Trees: oneTx{tx}, Volume: 1}, keys
}

func TestListsAreInTheOrderOfKeys(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	store, keys := randomTree(t, random)
	for i := range 200 {
		somewhere := keys[random.IntN(len(keys))]
		dir, _ := ufs.Split(strings.TrimSuffix(somewhere, "/"))
		o := ufs.ListOptions{Recursive: i%2 == 0, Ordered: i%2 == 1, Prefix: []string{"", "", "a", "a.", "ab"}[random.IntN(5)]}
		o.After = []string{"", somewhere, somewhere + "x", strings.TrimSuffix(somewhere, "/"), keys[random.IntN(len(keys))]}[random.IntN(5)]
		if random.IntN(3) == 0 {
			dir = ""
		}
		var got []string
		for info, err := range store.List(t.Context(), dir, o) {
			must.OK(t, err)
			got = append(got, info.Key())
		}
		want := slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
			parent, _ := ufs.Split(strings.TrimSuffix(key, "/"))
			return !o.Has(dir, key) || o.Recursive && strings.HasSuffix(key, "/") || !o.Recursive && parent != dir
		})
		if !slices.Equal(got, want) {
			t.Fatalf("%q with %+v:\n%.2000s\nwant\n%.2000s", dir, o, fmt.Sprint(got), fmt.Sprint(want))
		}
	}
}
