package tree

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// model makes the same random changes in a tree and in a local directory.
type model struct {
	*fixture

	rng       *rand.Rand
	dir       string
	hasXattrs bool              // the local file system has them
	writing   *Overlay          // on its way into the file
	versions  []version         // the latest ones
	moving    *api.TreeSegments // a compaction under way
	copies    []*copyJob        // under way
	copied    int
	shards    []uint64 // all that were begun
}

// version is what a commit has left.
type version struct {
	Inode

	data     string
	mayBeOld bool // its bytes were overwritten, cut or purged since
}

// node is an inode by one of its paths.
type node struct {
	Inode

	path string
}

func TestAgainstLocalFileSystem(t *testing.T) {
	t.Parallel()
	for i := range testmode.Bulk(t, 2, 40) {
		rng := testmode.Rand(t)
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			t.Parallel()
			m := &model{fixture: newFixture(t), rng: rng, dir: t.TempDir() + "/root"}
			must.OK(t, errors.Join(os.Mkdir(m.dir, 0o700), unix.Chmod(m.dir, 0o1777)))
			m.hasXattrs = unix.Setxattr(path.Dir(m.dir), "user.probe", nil, 0) == nil
			steps := []func(){
				m.make, m.make, m.link, m.unlink, m.unlink, m.rename, m.rename, m.rename,
				m.chmod, m.setXattr, m.commit, m.commit, m.commit, m.resolve, m.upkeep, m.compact,
				m.advanceCopy, m.advanceCopy, m.advanceCopy, m.advanceCopy, m.touchSnapshot, m.encode,
			}
			for step := range testmode.Size(600, 1500) {
				pick(m, steps...)()
				if m.rng.IntN(10) == 0 {
					m.advanceWrite()
				}
				if step%20 == 19 {
					m.compare()
				}
			}
			m.removeAll()
		})
	}
}

// advanceWrite copies the overlay, or stores the copy.
func (m *model) advanceWrite() {
	if m.writing == nil {
		m.writing = m.overlay.Copy()
		return
	}
	m.storeCopy(m.writing)
	m.writing = nil
}

func pick[T any](m *model, from ...T) T { return from[m.rng.IntN(len(from))] }

// name returns one of a few, which sort on both sides of the slash behind a directory's name.
func (m *model) name() string { return pick(m, "a", "a.", "a0", "b") }

// nodes returns n and all below it, parents first.
func (m *model) nodes(n node) []node {
	all := []node{n}
	for k, child := range m.Children(n.ID, "") {
		all = append(all, m.nodes(node{child, n.path + "/" + strings.TrimSuffix(k, "/")})...)
	}
	return all
}

func (m *model) all() []node { return m.nodes(node{m.needInode(m.root), m.dir}) }

// some returns the root or a node of one of the types.
func (m *model) some(types ...uint32) node {
	return pick(m, slices.DeleteFunc(m.all(), func(n node) bool { return n.GetReadOnly() || n.ID != m.root && !slices.Contains(types, n.Type()) })...)
}

// place returns a name, mostly in a directory, and its local path.
func (m *model) place() (*api.TreeName, string) {
	dir, name := m.some(syscall.S_IFDIR), m.name()
	if m.rng.IntN(20) == 0 {
		dir = m.some(syscall.S_IFREG)
	}
	return at(dir.ID, name), dir.path + "/" + name
}

// agree wants the tree's error to be the local one.
func (m *model) agree(what any, got, local error) {
	m.t.Helper()
	errno, _ := errors.AsType[syscall.Errno](local)
	want := map[syscall.Errno]errs.Kind{
		unix.ENOENT: errs.NotFound, unix.ENODATA: errs.NotFound, unix.ELOOP: errs.NotFound, unix.EEXIST: errs.Exists,
		unix.ENOTDIR: errs.NotDir, unix.EISDIR: errs.IsDir, unix.EPERM: errs.IsDir, unix.ENOTEMPTY: errs.NotEmpty, unix.EINVAL: errs.Invalid,
	}[errno]
	m.require((got == nil) == (local == nil) && errs.KindOf(got) == want, "%v: %v, but locally %v", what, got, local)
}

func (m *model) both(op *api.TreeOp, local error) *api.TreeResult {
	m.t.Helper()
	r := m.apply(m.stamped(op))
	m.agree(op, Failure(r), local)
	return r
}

func (m *model) make() {
	name, local := m.place()
	op := &api.TreeMake{At: name, Attr: &api.AttrChange{Mode: new(uint32(0o700))}}
	switch op.Type = pick[uint32](m, syscall.S_IFDIR, syscall.S_IFDIR, syscall.S_IFREG, syscall.S_IFLNK); op.GetType() {
	case syscall.S_IFDIR:
		m.both(opOf(op), unix.Mkdir(local, 0o700))
	case syscall.S_IFREG:
		m.both(opOf(op), unix.Mknod(local, syscall.S_IFREG|0o700, 0))
	default:
		op.Attr, op.Target = nil, []byte(pick(m, "", "../", "./", m.name()+"/")+m.name()+pick(m, "", "", "/"))
		m.both(opOf(op), unix.Symlink(string(op.GetTarget()), local))
	}
}

func (m *model) link() {
	n := m.some(syscall.S_IFREG, syscall.S_IFLNK)
	name, local := m.place()
	m.both(opOf(&api.TreeLink{Inode: n.ID, At: name}), unix.Link(n.path, local))
}

func (m *model) unlink() {
	name, local := m.place()
	flags := pick(m, 0, unix.AT_REMOVEDIR)
	m.both(opOf(&api.TreeUnlink{At: name, Dir: flags != 0}), unix.Unlinkat(unix.AT_FDCWD, local, flags))
}

func (m *model) rename() {
	from, localFrom := m.place()
	to, localTo := m.place()
	if !m.needInode(to.GetDir()).IsDir() && !m.Lookup(from.GetDir(), string(from.GetName())).Exists() {
		return // POSIX allows either error
	}
	flags := pick[uint](m, 0, 0, unix.RENAME_NOREPLACE, unix.RENAME_EXCHANGE)
	op := &api.TreeRename{From: from, To: to, NoReplace: flags == unix.RENAME_NOREPLACE, Exchange: flags == unix.RENAME_EXCHANGE}
	m.both(opOf(op), unix.Renameat2(unix.AT_FDCWD, localFrom, unix.AT_FDCWD, localTo, flags))
}

func (m *model) chmod() {
	n, mode := m.some(syscall.S_IFREG, syscall.S_IFDIR), 0o700|m.rng.Uint32N(0o100)
	if n.IsDir() {
		mode |= pick[uint32](m, 0, syscall.S_ISGID, syscall.S_ISVTX)
	}
	m.both(opOf(&api.TreeSetAttr{Inode: n.ID, Attr: &api.AttrChange{Mode: &mode}}), unix.Chmod(n.path, mode))
}

func (m *model) setXattr() {
	if !m.hasXattrs {
		return
	}
	n, name := m.some(syscall.S_IFREG, syscall.S_IFDIR), pick(m, "user.a", "user.b")
	x, flags := &api.Xattr{Name: []byte(name)}, pick(m, 0, unix.XATTR_CREATE, unix.XATTR_REPLACE)
	op := &api.TreeSetAttr{Inode: n.ID, Attr: &api.AttrChange{Xattrs: []*api.Xattr{x}}, XattrsPresent: true}
	if m.rng.IntN(4) == 0 {
		m.both(opOf(op), unix.Removexattr(n.path, name))
		return
	}
	x.Value, op.XattrsMissing, op.XattrsPresent = []byte(m.text(m.rng.IntN(3))), flags == unix.XATTR_CREATE, flags == unix.XATTR_REPLACE
	m.both(opOf(op), unix.Setxattr(n.path, name, x.GetValue(), flags))
}

func (m *model) text(n int) string {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte('a' + m.rng.IntN(26))
	}
	return string(b)
}

func (m *model) commit() {
	n := m.some(syscall.S_IFREG)
	op, local := &api.TreeCommit{Inode: n.ID}, n.path
	if m.rng.IntN(4) == 0 {
		op.Inode, op.Attr = 0, &api.AttrChange{Mode: new(uint32(0o600))}
		op.At, local = m.place()
		if n.Inode = m.Lookup(op.GetAt().GetDir(), path.Base(local)); n.Type() == syscall.S_IFLNK {
			m.refused(errs.Invalid, m.stamped(opOf(op)))
			return
		}
	}
	file, err := os.OpenFile(local, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		m.both(opOf(op), err)
		return
	}
	if op.GetAttr() != nil {
		must.OK(m.t, file.Chmod(0o600))
	}
	overwrites := m.writeBoth(op, file, n.GetSize())
	must.OK(m.t, file.Close())
	next := inodeOf(m.both(opOf(op), nil))
	for i, v := range m.versions {
		m.versions[i].mayBeOld = v.mayBeOld || overwrites && v.GetContent() == next.GetContent()
	}
	data, err := os.ReadFile(local)
	must.OK(m.t, err)
	m.versions = append(m.versions[max(len(m.versions)-30, 0):], version{Inode: next, data: string(data)})
}

// writeBoth fills a commit and does the same to a file of a size. It reports whether that was
// more than an append.
func (m *model) writeBoth(op *api.TreeCommit, file *os.File, size int64) (overwrites bool) {
	var shift int64
	switch op.Size = m.rng.Int64N(size + 5); m.rng.IntN(4) {
	case 0:
		op.Cut = new(pick(m, 0, m.rng.Int64N(size+5)))
		overwrites, size = op.GetCut() < size, min(size, op.GetCut())
		must.OK(m.t, file.Truncate(size))
	case 1:
		op.AppendFrom, shift = new(op.GetSize()), size-op.GetSize()
	}
	for range m.rng.IntN(4) {
		data := m.text(pick(m, stride, 2*stride, 1+m.rng.IntN(3*stride)))
		if m.rng.IntN(4) == 0 {
			op.Extents = append(op.Extents, inline(op, op.GetSize(), data))
		} else {
			op.Extents = append(op.Extents, m.extent(op.GetSize(), data))
		}
		_, err := file.WriteAt([]byte(data), op.GetSize()+shift)
		must.OK(m.t, err)
		overwrites = overwrites || op.GetSize()+shift < size
		op.Size += int64(len(data)) + pick(m, 0, 0, m.rng.Int64N(10))
	}
	must.OK(m.t, file.Truncate(max(size, op.GetSize()+shift)))
	return overwrites
}

func (m *model) resolve() {
	local := m.some(syscall.S_IFDIR, syscall.S_IFREG, syscall.S_IFLNK, syscall.S_IFLNK).path + pick(m, "", "/", "/"+m.name())
	for follow, stat := range map[bool]func(string) (fs.FileInfo, error){true: os.Stat, false: os.Lstat} {
		got, err := m.Resolve(volume, strings.TrimPrefix(local, m.dir), follow)
		want, localErr := stat(local)
		if m.agree(local, err, localErr); err == nil {
			info, err := os.Lstat(m.dir + "/" + slices.Collect(m.Paths(got))[0])
			m.require(err == nil && os.SameFile(info, want), "%s leads to %v, %v", local, got, err)
		}
	}
}

// compact begins to move a sealed segment, or ends that. Files change in between.
func (m *model) compact() {
	if op := m.moving; op != nil {
		if m.moving = nil; m.Segment(op.GetSynced()[0].GetSegment()).GetHolder() == m.session {
			m.ok(m.stamped(opOf(op)))
			for content := range m.SpansIn(op.GetMoves()[0].GetFrom(), 0, 0) { // a relative may keep what was dropped meanwhile
				m.require(m.familyOf(content) != 0, "an extent outlasts its compaction")
			}
		}
		return
	}
	for id, s := range m.Segments(0) {
		if s.GetHolder() == 0 && m.rng.IntN(2) == 0 {
			m.moving = m.compaction(id)
			return
		}
	}
}

func (m *model) upkeep() {
	switch m.rng.IntN(4) {
	case 0:
		m.ok(endOf(m.session))
		m.startWorker()
	case 1:
		m.nextSegment(m.segment)
	default:
		m.purge(func(id uint64) bool {
			keep := m.rng.IntN(2) == 0
			for i, v := range m.versions {
				m.versions[i].mayBeOld = v.mayBeOld || !keep && (v.ID == id || v.GetContent() == id)
			}
			return keep
		})
	}
}

// description is what both sides can say of a path.
type description struct {
	Mode, Links uint32
	Data        string // or the target
	Xattrs      map[string][]byte
}

func (m *model) compare() {
	m.checkInvariants()
	seen, problems := m.verify(m.pager(pageRows, idle))
	m.require(seen.Totals && problems == "", "%s", problems)
	got, want := map[string]description{}, map[string]description{}
	for _, n := range m.all() {
		data, err := m.read(n.Inode)
		must.OK(m.t, err)
		got[n.path] = description{n.GetMode(), n.HardLinks(), data + string(n.GetTarget()), m.Xattrs(n.ID)}
	}
	must.OK(m.t, fs.WalkDir(os.DirFS(m.dir), ".", func(name string, _ fs.DirEntry, err error) error {
		want[path.Join(m.dir, name)] = m.describe(path.Join(m.dir, name))
		return err
	}))
	if fmt.Sprint(want) != fmt.Sprint(got) {
		m.t.Fatalf("(-local +tree)\n%s", cmp.Diff(want, got))
	}
	for _, v := range m.versions {
		data, err := m.read(v.Inode)
		m.require(err == nil && data == v.data || v.mayBeOld && errors.Is(err, errs.Stale), "version %s: %q, %v, want %q", v.Tag(), data, err, v.data)
	}
}

func (m *model) describe(local string) description {
	var st unix.Stat_t
	must.OK(m.t, unix.Lstat(local, &st))
	d, buf := description{Mode: st.Mode, Links: 1, Xattrs: map[string][]byte{}}, make([]byte, 10)
	switch st.Mode & syscall.S_IFMT {
	case syscall.S_IFDIR: // not all file systems count these
		entries, err := os.ReadDir(local)
		must.OK(m.t, err)
		d.Links = 2 + uint32(len(slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return !e.IsDir() })))
	case syscall.S_IFREG:
		data, err := os.ReadFile(local)
		must.OK(m.t, err)
		d.Data, d.Links = string(data), uint32(st.Nlink)
	case syscall.S_IFLNK:
		target, err := os.Readlink(local)
		must.OK(m.t, err)
		d.Data, d.Links = target, uint32(st.Nlink)
	}
	for _, name := range []string{"user.a", "user.b"} {
		if n, err := unix.Lgetxattr(local, name, buf); err == nil {
			d.Xattrs[name] = slices.Clone(buf[:n])
		}
	}
	return d
}

// removeAll wants nothing to be left of a removed volume but the tombstones of its segments.
func (m *model) removeAll() {
	m.removeCopies()
	for _, n := range slices.Backward(m.all()[1:]) {
		dir, err := m.Resolve(volume, strings.TrimPrefix(path.Dir(n.path), m.dir), false)
		must.OK(m.t, err)
		m.ok(opOf(&api.TreeUnlink{At: at(dir.ID, path.Base(n.path)), Dir: n.IsDir()}))
	}
	must.OK(m.t, m.RemoveVolume(volume))
	m.purge(nil)
	m.ok(endOf(m.session))
	m.forgetShards()
	m.store()
	m.require(m.overlay.Empty(), "the overlay keeps rows that are stored")
	dead := m.Tombstones(worker, unlimited)
	for id := range maps.Keys(m.disk) {
		m.require(slices.Contains(dead, id), "segment %d has no tombstone", id)
	}
	m.session = m.ok(opOf(&api.TreeSession{Worker: worker})).GetId()
	m.ok(m.stamped(opOf(&api.TreeSegments{Deleted: dead})))
	m.ok(endOf(m.session))
	left := m.rests("", unlimited)
	m.require(slices.Equal(left, []string{counterKey}), "rows are left: %q", left)
}
