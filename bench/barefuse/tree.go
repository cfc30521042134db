package barefuse

import (
	"os"
	"path/filepath"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// timeout is how long the kernel may use names and attributes.
const timeout = time.Hour

// tree has the names and attributes of a directory as it was at the start. The same directory gives
// the same IDs in every process.
type tree struct {
	gofuse.RawFileSystem

	nodes []*node // by ID - 1
}

// node is a file or a directory.
type node struct {
	path     string
	attr     gofuse.Attr
	children []child // of a directory
	byName   map[string]uint64
}

type child struct {
	name string
	id   uint64
}

func newTree(root string) (*tree, error) {
	t := &tree{RawFileSystem: gofuse.NewDefaultRawFileSystem()}
	_, err := t.add(root)
	return t, err
}

// add enters path and what is below it into the table.
func (t *tree) add(path string) (uint64, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return 0, err
	}
	n := &node{path: path}
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		n.attr.FromStat(st)
	}
	t.nodes = append(t.nodes, n)
	id := uint64(len(t.nodes))
	n.attr.Ino = id
	if !info.IsDir() {
		return id, nil
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return 0, err
	}
	n.byName = map[string]uint64{}
	for _, e := range entries {
		at, err := t.add(filepath.Join(path, e.Name()))
		if err != nil {
			return 0, err
		}
		n.children = append(n.children, child{e.Name(), at})
		n.byName[e.Name()] = at
	}
	return id, nil
}

// Lookup implements gofuse.RawFileSystem.
func (t *tree) Lookup(_ <-chan struct{}, header *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	id, ok := t.nodes[header.NodeId-1].byName[name]
	if !ok {
		return gofuse.ENOENT
	}
	t.entry(id, out)
	return gofuse.OK
}

func (t *tree) entry(id uint64, out *gofuse.EntryOut) {
	out.NodeId, out.Generation, out.Attr = id, 1, t.nodes[id-1].attr
	out.SetEntryTimeout(timeout)
	out.SetAttrTimeout(timeout)
}

// GetAttr implements gofuse.RawFileSystem.
func (t *tree) GetAttr(_ <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	out.Attr = t.nodes[in.NodeId-1].attr
	out.SetTimeout(timeout)
	return gofuse.OK
}

// OpenDir implements gofuse.RawFileSystem.
func (t *tree) OpenDir(_ <-chan struct{}, _ *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	out.OpenFlags = gofuse.FOPEN_CACHE_DIR | gofuse.FOPEN_KEEP_CACHE
	return gofuse.OK
}

// ReadDir implements gofuse.RawFileSystem.
func (t *tree) ReadDir(_ <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	return t.list(in, func(e gofuse.DirEntry, _ uint64) bool { return out.AddDirEntry(e) })
}

// ReadDirPlus implements gofuse.RawFileSystem.
func (t *tree) ReadDirPlus(_ <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	return t.list(in, func(e gofuse.DirEntry, id uint64) bool {
		entry := out.AddDirLookupEntry(e)
		if entry == nil {
			return false
		}
		t.entry(id, entry)
		return true
	})
}

func (t *tree) list(in *gofuse.ReadIn, add func(gofuse.DirEntry, uint64) bool) gofuse.Status {
	children := t.nodes[in.NodeId-1].children
	for i := in.Offset; i < uint64(len(children)); i++ {
		c := children[i]
		if !add(gofuse.DirEntry{Name: c.name, Ino: c.id, Mode: t.nodes[c.id-1].attr.Mode, Off: i + 1}, c.id) {
			break
		}
	}
	return gofuse.OK
}
