package native

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	"millrace/api"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/ufs"
)

type action func()

// someActions leaves out some kinds, so that the others meet more often.
func (m *model) someActions() (all []action) {
	all = []action{m.putFile, m.rename, m.someCheck}
	for _, a := range []struct {
		weight int
		chance float64
		do     action
	}{
		{4, 0.8, m.putFile},
		{3, 0.6, m.create},
		{4, 0.7, m.overwrite},
		{3, 0.8, m.closeFile},
		{4, 0.8, m.mkdir},
		{4, 0.8, m.unlink},
		{2, 0.5, m.removeTree},
		{10, 0.8, m.rename},
		{2, 0.5, m.rotate},
		{2, 0.5, m.link},
		{1, 0.5, m.symlink},
		{2, 0.5, m.chmod},
		{1, 0.5, m.publish},
		{8, 0.6, m.someCheck},
		{1, 0.3, m.checkAll},
		{3, 0.7, m.someFlush},
		{1, 0.5, m.drain},
		{2, 0.7, m.passTime},
		{1, 0.5, m.newLeader},
		{1, 0.4, m.outage},
		{2, 0.4, m.refuse},
		{3, 0.7, func() { m.deliver(0) }},
		{4, 0.35, m.outsider},
		{1, 0.2, m.someDiscard},
	} {
		if m.chance(a.chance) {
			all = append(all, slices.Repeat([]action{a.do}, a.weight)...)
		}
	}
	return all
}

func (m *model) newData() string {
	m.serial++
	return fmt.Sprintf("<%d>", m.serial)
}

// newPath returns a name in a directory, which may be taken. The names sort on both sides of the slash.
func (m *model) newPath() string {
	dirs := slices.DeleteFunc(m.paths("", syscall.S_IFDIR), func(p string) bool { return strings.Count(p, "/") > 1 })
	return ufs.Join(pick(m, append(dirs, "")), pick(m, []string{"a", "a", "a.b", "a0", "b", "b", "_SUCCESS"}))
}

// somePath mostly returns a name that has one of some kinds.
func (m *model) somePath(kinds ...uint32) string {
	if p := pick(m, m.paths("", kinds...)); p != "" && m.chance(0.9) {
		return p
	}
	return m.newPath()
}

// put gives a name a node, or none.
func (m *model) put(p string, n *node) {
	if m.changed[p] = time.Now(); n == nil {
		delete(m.names, p)
		for dir, _ := ufs.Split(p); dir != ""; dir, _ = ufs.Split(dir) {
			m.changed[dir] = time.Now() // one that was implied may need an upload of its own now
		}
		return
	}
	if m.names[p] = n; n.isDir() {
		m.kinds[p] |= 1
	} else {
		m.kinds[p] |= 2
	}
	n.wasMarker = n.wasMarker || isMarker(p)
}

// touch follows a change of a node.
func (m *model) touch(n *node) {
	for p, other := range m.names {
		if other == n {
			m.changed[p] = time.Now()
		}
	}
}

// wrote follows a commit, or a close.
func (m *model) wrote(n *node, data string, closed bool) {
	v := version{data: data}
	if closed {
		v.closed = time.Now()
	}
	n.data, n.history = data, append(n.history, v)
	m.touch(n)
}

// done compares the outcome of a call with that on a local file system, and reports whether both succeed.
func (m *model) done(err error, possible bool, format string, a ...any) bool {
	what := fmt.Sprintf(format, a...)
	m.logf("%s: %v", what, err)
	m.require(m.blind || possible == (err == nil), "%s: %v", what, err)
	return possible && err == nil
}

func (m *model) isFree(p string) bool {
	dir, _ := ufs.Split(p)
	return m.names[p] == nil && m.names[dir].isDir()
}

func (m *model) isEmpty(dir string) bool { return len(m.paths(dir)) == 1 }

func (m *model) setWriters(writers []*node) {
	var open []uint64
	for _, n := range writers {
		open = append(open, n.inode)
	}
	m.writers = writers
	m.locked(func() { m.open = open })
}

// commit makes one, and tells the witness the bytes of the new version.
func (m *model) commit(p string, c *api.TreeCommit, data string) error {
	reply, err := m.write(p, c)
	if tag := string(reply.GetEntry().GetTag()); err == nil && (!m.blind || c.Cut != nil && c.GetCut() == 0) {
		m.locked(func() { m.versions[tag] = data })
	}
	return err
}

// putFile writes a whole file by its path, which makes the directories above it.
func (m *model) putFile() {
	p, data := m.newPath(), m.newData()
	if m.names[p] == nil && m.chance(0.2) {
		p += "/b"
	} else if n := m.names[p]; n != nil && (n.kind == syscall.S_IFLNK || n.inode != 0) {
		return
	}
	if m.chance(0.1) {
		data = ""
	} else if other := m.names[m.somePath(syscall.S_IFREG)]; other != nil && !m.bucket.fileSystem && m.chance(0.1) && len(other.history) > 1 {
		data = other.history[0].data // an ETag comes again
		m.repeated[data] = true
	}
	m.putData(p, data)
}

func (m *model) putData(p, data string) {
	if !m.done(m.commit(p, m.whole(data), data), !m.names[p].isDir(), "put %q %q", p, data) {
		return
	}
	if dir, _ := ufs.Split(p); m.names[dir] == nil {
		m.put(dir, &node{kind: syscall.S_IFDIR})
	}
	if m.names[p] == nil {
		m.put(p, &node{kind: syscall.S_IFREG})
	}
	m.wrote(m.names[p], data, true)
}

// create makes a file as a mount does, and keeps it open.
func (m *model) create() {
	if len(m.writers) > 2 {
		m.closeFile()
	}
	p := m.newPath()
	inode, err := m.change(&api.TreeMake{At: named(p), Type: syscall.S_IFREG, Open: true})
	if m.done(err, m.isFree(p), "create %q", p) {
		m.put(p, &node{kind: syscall.S_IFREG, inode: inode})
		m.setWriters(append(m.writers, m.names[p]))
	}
}

func (m *model) closeFile() {
	n := pick(m, m.writers)
	if n == nil {
		return
	}
	if m.chance(0.5) {
		m.writeTo(n, "", false)
	} else if _, err := m.change(&api.TreeSetAttr{Inode: n.inode, Closed: true}); m.done(err, true, "close %d", n.inode) {
		m.wrote(n, n.data, true)
	}
	m.setWriters(slices.DeleteFunc(slices.Clone(m.writers), func(other *node) bool { return other == n }))
	n.inode = 0
}

// overwrite changes a part of a file: by its path, or as a mount does.
func (m *model) overwrite() {
	p := m.somePath(syscall.S_IFREG)
	switch n := m.names[p]; {
	case len(m.writers) > 0 && m.chance(0.4):
		m.writeTo(pick(m, m.writers), "", true)
	case n == nil || n.kind != syscall.S_IFREG || n.inode != 0:
	case m.chance(0.6) || m.mount().Options[ufs.OptionWrite] != ufs.WriteBack:
		m.writeTo(n, p, false)
	default:
		if inode, err := m.change(&api.TreeSetAttr{At: named(p)}); m.done(err, true, "open %q as %d", p, inode) {
			n.inode = inode
			m.setWriters(append(m.writers, n))
		}
	}
}

func (m *model) writeTo(n *node, p string, open bool) {
	data, at := m.newData(), m.random.IntN(len(n.data)+1)
	c, want := &api.TreeCommit{Size: int64(at + len(data)), Extents: m.extents(int64(at), data)}, n.data[:at]+data
	switch m.random.IntN(4) {
	case 0:
		c, want = m.whole(data), data
	case 1:
		c, want = m.whole(data), n.data+data
		c.Cut, c.AppendFrom = nil, new(int64(0))
	case 2:
		c.Cut = new(int64(at))
	default:
		want += n.data[min(len(want), len(n.data)):]
	}
	c.Inode, c.Open = n.inode, open
	err := m.commit(p, c, want)
	if p == "" && errors.Is(err, errs.Stale) && !slices.Contains(slices.Collect(maps.Values(m.names)), n) {
		return // a file that was removed may have lost its object
	}
	if m.done(err, true, "write %q to %q or %d, open %v", want, p, n.inode, open) {
		m.wrote(n, want, !open)
	}
}

func (m *model) mkdir() {
	var err error
	p := m.newPath()
	if m.chance(0.5) {
		err = m.edit(edit.Request{Op: edit.Mkdir, Path: "/" + p})
	} else {
		_, err = m.change(&api.TreeMake{At: named(p), Type: syscall.S_IFDIR})
	}
	if m.done(err, m.isFree(p), "mkdir %q", p) {
		m.put(p, &node{kind: syscall.S_IFDIR})
	}
}

func (m *model) symlink() {
	p, target := m.newPath(), pick(m, []string{"nowhere", "elsewhere"})
	if m.done(m.edit(edit.Request{Op: edit.Symlink, Path: "/" + p, To: target}), m.isFree(p), "symlink %q to %q", p, target) {
		m.put(p, &node{kind: syscall.S_IFLNK, data: target})
	}
}

func (m *model) link() {
	from, to := m.somePath(syscall.S_IFREG), m.newPath()
	inode, err := m.change(&api.TreeSetAttr{At: named(from)})
	if err == nil {
		_, err = m.change(&api.TreeLink{Inode: inode, At: named(to)})
	}
	if n := m.names[from]; m.done(err, n != nil && !n.isDir() && m.isFree(to), "link %q to %q", from, to) {
		m.put(to, n)
	}
}

func (m *model) chmod() {
	p, mode := m.somePath(), pick(m, []uint32{0o700, 0o750})
	if n := m.names[p]; n == nil || n.kind != syscall.S_IFLNK {
		if m.done(m.edit(edit.Request{Op: edit.SetAttr, Path: "/" + p, Attr: attr.Change{Mode: &mode}}), n != nil, "chmod %q %o", p, mode) {
			n.mode = mode
			m.touch(n)
		}
	}
}

func (m *model) unlink() { m.remove(m.somePath()) }

func (m *model) removeTree() {
	for _, p := range slices.Backward(m.paths(m.somePath(syscall.S_IFDIR))) {
		m.remove(p)
	}
}

func (m *model) remove(p string) {
	var err error
	n := m.names[p]
	if m.chance(0.5) {
		err = m.edit(edit.Request{Op: edit.Remove, Path: "/" + p, Dir: n.isDir()})
	} else {
		_, err = m.change(&api.TreeUnlink{At: named(p), Dir: n.isDir()})
	}
	if m.done(err, n != nil && m.isEmpty(p), "remove %q", p) {
		m.put(p, nil)
	}
}

func (m *model) rename() {
	if from := m.somePath(); m.chance(0.2) {
		m.move(from, m.somePath(), true)
	} else {
		m.move(from, m.newPath(), false)
	}
}

// rotate moves files each into the place of the next, and may close the cycle.
func (m *model) rotate() {
	all := m.paths("", syscall.S_IFREG)
	m.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	first := m.newPath()
	to := first
	for _, from := range all[:min(len(all), 4)] {
		m.move(from, to, false)
		to = from
	}
	if m.chance(0.5) {
		m.move(first, to, false)
	}
}

func (m *model) mayMove(from, to string, exchange bool) bool {
	a, b := m.names[from], m.names[to]
	switch {
	case a == nil || a == b:
		return a != nil
	case isWithin(to, from) || isWithin(from, to):
		return false
	case b == nil:
		return !exchange && m.isFree(to)
	default:
		return exchange || a.isDir() == b.isDir() && m.isEmpty(to)
	}
}

func (m *model) move(from, to string, exchange bool) {
	var err error
	renames := m.bucket.renames // which only this call changes
	if exchange || m.chance(0.5) {
		_, err = m.change(&api.TreeRename{From: named(from), To: named(to), Exchange: exchange})
	} else {
		err = m.edit(edit.Request{Op: edit.Rename, Path: "/" + from, To: "/" + to})
	}
	there, back := m.paths(from), []string(nil)
	if exchange {
		back = m.paths(to)
	}
	possible := m.mayMove(from, to, exchange)
	switch {
	case err != nil && m.bucket.renames > renames: // the leader was lost between the file system's rename and the tree's
		m.blind = true
		m.locked(func() {
			for _, o := range m.bucket.objects {
				m.destroyed[o.data] = true
			}
		})
	case errors.Is(err, errs.Busy): // the file system would rename it, but has refused what comes first
		m.locked(func() { possible = possible && len(m.bucket.refused) == 0 })
	case errors.Is(err, errs.CrossStore):
		m.read(func(t *tree.Tx) {
			possible = possible && !slices.ContainsFunc(slices.Concat(there, back), func(p string) bool { return p != from && p != to && !t.At(volume, p).Exists() })
		})
	}
	if !m.done(err, possible, "rename %q to %q, exchange %v", from, to, exchange) || m.names[from] == m.names[to] {
		return
	}
	moved := map[string]*node{}
	for _, p := range there {
		moved[to+p[len(from):]] = m.names[p]
	}
	for _, p := range back {
		moved[from+p[len(to):]] = m.names[p]
	}
	for _, p := range slices.Concat(there, back) {
		m.put(p, nil)
	}
	for p, n := range moved {
		m.put(p, n)
	}
}

// publish writes a file under a temporary name, which must not travel if it is renamed soon.
func (m *model) publish() {
	to := m.newPath()
	dir, _ := ufs.Split(to)
	temporary, began := ufs.Join(dir, fmt.Sprint("tmp", m.serial)), time.Now()
	m.putData(temporary, m.newData())
	m.sleep(time.Duration(m.random.Int64N(int64(4 * time.Second))))
	if m.move(temporary, to, false); m.names[temporary] != nil {
		m.remove(temporary)
	}
	if time.Since(began) < 5*time.Second && !m.blind {
		m.sleep(6 * time.Second)
		var travels bool
		m.locked(func() { travels = slices.Contains(m.bucket.attempts, temporary) })
		m.require(!travels, "there was a request for %q", temporary)
	}
}

func (m *model) someCheck() {
	if m.chance(0.5) {
		m.checkPath(pick(m, append(slices.Sorted(maps.Keys(m.changed)), "a")))
	} else {
		m.checkList(pick(m, append(m.paths("", syscall.S_IFDIR), "")))
	}
}

// someFlush flushes all or a part, maybe while files move.
func (m *model) someFlush() {
	dir, began := pick(m, []string{"", m.somePath()}), time.Now()
	m.logf("flush %q", dir)
	var reply *api.FlushReply
	err := m.call(func(l *leader) (err error) {
		reply, err = l.Flush(l.ctx, &api.FlushRequest{Path: []byte("/" + dir)})
		return err
	})
	if errors.Is(err, errs.NotFound) { // so nothing may be there, or be left to do
		m.require(m.blind || !slices.ContainsFunc([]uint32{syscall.S_IFREG, syscall.S_IFDIR}, func(kind uint32) bool { return slices.Contains(m.paths("", kind), dir) }),
			"a flush of %q finds nothing", dir)
		return
	}
	m.require(err == nil, "flush: %v", err)
	for !reply.GetDone() && m.chance(0.6) {
		pick(m, []action{m.rename, m.overwrite, m.unlink, m.putFile})()
	}
	failed := m.flush(dir, reply.GetMark())
	if m.blind {
		return
	} else if len(failed) == 0 {
		m.checkFlushed(dir, began)
	}
	var refused map[string]bool
	m.locked(func() { refused = maps.Clone(m.bucket.refused) })
	for _, k := range failed {
		m.require(isHeld(k) && len(refused) > 0 || refused[string(k.GetPath()[1:])], "a flush names %v", k)
	}
}

// drain wants all to be uploaded without a flush.
func (m *model) drain() {
	m.logf("drain")
	m.locked(func() { clear(m.bucket.refused) })
	for began := time.Now(); !m.blind && slices.ContainsFunc(m.records(), (*tree.Key).IsPending); m.sleep(5 * time.Second) {
		m.require(time.Since(began) < 20*time.Minute, "changes stay pending")
		for m.deliver(5 * time.Minute) {
		}
	}
}

// passTime goes beyond a timer. No request is delayed for so long.
func (m *model) passTime() {
	pause := pick(m, []time.Duration{7 * time.Second, time.Minute, 3 * time.Minute, 3 * time.Minute, 16 * time.Minute, 25 * time.Hour})
	if m.sleep(6 * time.Second); pause > 3*time.Minute {
		for m.deliver(0) {
		}
	}
	if m.skip(pause); pause > 3*time.Minute {
		m.locked(func() { m.bucket.delayed = nil })
	}
	m.sleep(time.Duration(m.random.Int64N(int64(9 * time.Second))))
}

func (m *model) newLeader() {
	if m.chance(0.3) {
		must.OK(m.t, m.command(fsm.Command{Bootstrap: &fsm.Bootstrap{ClusterID: "c"}})) // the trees go into the file
	}
	m.restart(time.Duration(m.random.Int64N(int64(3 * time.Second))))
}

// outage hides what others have written into directories that the cluster has made.
func (m *model) outage() {
	if m.wasBlind && !m.blind {
		return
	}
	d := time.Duration(m.random.Int64N(int64(time.Minute)))
	m.logf("outage of %v", d)
	m.locked(func() { m.bucket.awayUntil = time.Now().Add(d) })
}

func (m *model) refuse() {
	p, lift := m.somePath(), m.chance(0.3)
	m.logf("refuse %q, or lift all: %v", p, lift)
	m.locked(func() {
		if m.bucket.refused[p] = true; lift {
			clear(m.bucket.refused)
		}
	})
}

// deliver has a delayed request of at least an age arrive, and reports whether one has changed the
// bucket. Until the next check, its object brings back the directories above it.
func (m *model) deliver(age time.Duration) bool {
	key := m.arrive(age)
	isDir := m.snapshot().isDir(key)
	if dir, _ := ufs.Split(key); key == "" || m.blind || dir == "" && !isDir {
		return key != ""
	} else if m.names[dir].isDir() && !isDir {
		m.checkPath(key)
	}
	m.require(len(m.settle()) == 0, "a flush fails")
	return true
}

// outsider changes the bucket as another program would. The cluster may be told, as by an event of S3.
func (m *model) outsider() {
	if m.blind && m.chance(0.25) {
		m.reconcile()
		return
	}
	p, data, kind := m.somePath(), m.newData(), m.random.IntN(6)
	m.judge()
	m.blind = true
	m.locked(func() {
		b := m.bucket
		for key, o := range b.objects {
			if key == p || kind < 2 && isWithin(key, p) {
				m.destroyed[o.data] = true
				delete(b.objects, key)
			}
		}
		switch {
		case kind == 0 || b.belowFile(p):
		case kind == 2 || b.objects.isDir(p):
			if !b.objects.isDir(p + "/a") {
				m.destroyed[b.objects[p+"/a"].data] = true
				b.set(p+"/a", object{data: data, foreign: true})
			}
		default:
			b.set(p, object{data: data, foreign: true})
		}
		m.note("somebody else changes %q: %v", p, b.objects)
	})
	if m.chance(0.3) {
		m.current().Namespace.Wrote(nil, []string{"/" + p})
	}
}

func (m *model) someDiscard() {
	p, all := pick(m, []string{"", m.somePath()}), m.chance(0.5)
	if m.judge(); m.blind {
		return
	}
	m.blind = true
	m.logf("discard %q, all %v: %v", p, all, m.discard(p, all))
	m.reconcile()
}
