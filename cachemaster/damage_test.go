package cachemaster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/bbolt"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/records"
	trees "millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// bindNative binds a native under-store at /n. With it comes the write-ahead log.
func (m *instance) bindNative(t *testing.T) {
	t.Helper()
	_, err := m.raft.Apply(t.Context(), fsm.Command{
		AddUFS: &fsm.AddUFS{Path: "/n", URI: "native:", BlockSize: 1 << 20, Freshness: fsm.FreshTTL, Native: &fsm.Native{Key: []byte("k")}},
	})
	must.OK(t, err)
}

// setRules sets the rules of those numbers.
func (m *instance) setRules(t *testing.T, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		rule := fsm.Rule{Path: fsm.Path(fmt.Sprint("/rule-", i)), Settings: map[string]string{"pin": "true"}}
		_, err := m.raft.Apply(t.Context(), fsm.Command{ChangeRule: &fsm.ChangeRule{Rule: rule, Was: m.store.State().Rules.Version}})
		must.OK(t, err)
	}
}

// makeLinks makes the links of those numbers in /n.
func (m *instance) makeLinks(t *testing.T, from, to int) {
	t.Helper()
	volume := m.store.State().Mounts[0].ID
	for i := from; i < to; i++ {
		link := &api.TreeMake{At: &api.TreeName{Name: fmt.Append(nil, "link-", i)}, Type: syscall.S_IFLNK, Target: fmt.Append(nil, "target-", i)}
		must.OK(t, m.store.Trees(func(tx *trees.Tx) error {
			link.At.Dir = tx.Volume(volume).GetRoot()
			return nil
		}))
		result, err := m.raft.ApplyTree(t.Context(), &api.TreeOp{Volume: volume, Change: &api.TreeOp_Make{Make: link}})
		must.OK(t, errors.Join(err, trees.Failure(result)))
	}
}

// content returns all records of a master's state, but for those that a start or a new epoch changes.
func (m *instance) content() (string, error) {
	st, tables, err := m.store.Export()
	if err != nil {
		return "", err
	}
	var b strings.Builder
	fmt.Fprintln(&b, st.ClusterID, st.MountsVersion, st.Features)
	for _, table := range tables {
		if !slices.Contains([]string{"meta", "masters", "history"}, table.Name) {
			isCounter := func(r fsm.Record) bool { return table.Name == trees.Bucket && string(r.Key) == "#" }
			fmt.Fprintf(&b, "%s %q\n", table.Name, slices.DeleteFunc(table.Records, isCounter))
		}
	}
	return b.String(), nil
}

// filesOf returns the files below a directory, without the zeros that they end with.
func filesOf(t *testing.T, dir string) (names []string, contents [][]byte) {
	t.Helper()
	must.OK(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		if used := len(bytes.TrimRight(b, "\x00")); len(b) > used+4096 {
			b = b[:used+4096] // the rest is reserved space
		}
		names, contents = append(names, strings.TrimPrefix(path, dir)), append(contents, b)
		return err
	}))
	return names, contents
}

// startsWith starts a single master, and returns its content or why it does not serve.
func startsWith(t *testing.T, dir string) (content string, err error) {
	t.Helper()
	cfg, deps := testConfig(), Deps{GRPC: listen(t), Raft: listen(t), DataDir: dir}
	cfg.ID = "m"
	m, err := New(cfg, deps, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		return "", errors.Join(err, deps.GRPC.Close(), deps.Raft.Close())
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- m.Run(ctx) }()
	must.Eventually(t, "the master serves or ends", func() bool { return m.Ready() == nil || len(ended) > 0 })
	if len(ended) == 0 {
		content, err = m.current.Load().content()
	}
	cancel()
	return content, errors.Join(<-ended, err)
}

// A single master's files are taken as a crash leaves them: with a snapshot, and with changes that only the log has.
// After a flipped bit it has all of them, or refuses to serve.
func TestFlippedBits(t *testing.T) {
	t.Parallel()
	for _, native := range []bool{false, true} { // only the latter has a write-ahead log
		t.Run(fmt.Sprint("native=", native), func(t *testing.T) {
			t.Parallel()
			dir, cfg := t.TempDir(), testConfig()
			cfg.ID = "m"
			c := start(t, dir, nil, cfg)
			fill := c.m.setRules
			if native {
				c.m.bindNative(t)
				fill = c.m.makeLinks
			}
			fill(t, 0, 100)
			must.OK(t, c.m.node.Snapshot())
			fill(t, 100, 130)
			must.OK(t, c.m.store.Verify(t.Context())) // which writes them
			fill(t, 130, 160)
			names, contents := filesOf(t, dir)
			want, err := c.m.content()
			must.OK(t, err)
			c.stop()

			rng, outcomes := testmode.Rand(t), map[string]int{}
			for range testmode.Bulk(t, 15, 500) {
				file, at := pickPlace(rng, contents)
				flipped, bit := t.TempDir(), rng.IntN(8)
				for i, name := range names {
					b := slices.Clone(contents[i])
					if i == file {
						b[at] ^= 1 << bit
					}
					must.OK(t, errors.Join(os.MkdirAll(filepath.Dir(flipped+name), 0o700), os.WriteFile(flipped+name, b, 0o600)))
				}
				got, err := startsWith(t, flipped)
				_, repaired := os.Stat(filepath.Join(flipped, damagedStateFile))
				outcomes[fmt.Sprintf("%s: refused=%t rebuilt=%t", filepath.Base(names[file]), err != nil, repaired == nil)]++
				if err == nil && got != want || err != nil && (names[file] == "/"+stateFile || !errors.Is(err, errs.Corrupt) && names[file] != "/id") {
					t.Fatalf("bit %d of byte %d of %s: the state is wrong, or: %v", bit, at, names[file], err)
				}
				must.OK(t, os.RemoveAll(flipped))
			}
			t.Log(outcomes)
		})
	}
}

// pickPlace returns a byte of a file. It prefers the large files, and in those what is not padding.
func pickPlace(rng *rand.Rand, contents [][]byte) (file, at int) {
	for {
		file = rng.IntN(len(contents))
		b := contents[file]
		if at = rng.IntN(len(b)); (len(b) > 4096 || rng.IntN(20) == 0) && len(bytes.Trim(b[at&^7:min(at|7+1, len(b))], "\x00")) > 0 {
			return file, at
		}
	}
}

// flip flips a bit in each copy of a text in a file, which may be in use.
func flip(t *testing.T, path, text string) {
	t.Helper()
	content, err := os.ReadFile(path)
	must.OK(t, err)
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	must.OK(t, err)
	defer f.Close()
	if !bytes.Contains(content, []byte(text)) {
		t.Fatalf("%s has no %q", path, text)
	}
	for at := 0; ; at++ {
		skip := bytes.Index(content[at:], []byte(text))
		if skip < 0 {
			return
		}
		at += skip
		_, err = f.WriteAt([]byte{text[0] ^ 2}, int64(at))
		must.OK(t, err)
	}
}

// fsck returns the findings of one run, however that ends.
func (c *cluster) fsck(t *testing.T) (findings string, _ error) {
	t.Helper()
	stream, err := api.NewFsckServiceClient(c.conn).Fsck(t.Context(), &api.FsckRequest{})
	for err == nil {
		var reply *api.FsckReply
		if reply, err = stream.Recv(); reply.GetFinding() != nil {
			findings += reply.GetFinding().GetKind() + ": " + reply.GetFinding().GetDetail() + "\n"
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return findings, err
}

// nativeGroup starts three masters with some links, and returns their content.
func nativeGroup(t *testing.T) (g *testGroup, content string) {
	t.Helper()
	g = newGroup(t, 3, 3)
	g.startAll(3)
	_, l := g.leader()
	l.m.bindNative(t)
	l.m.makeLinks(t, 0, 10)
	content, err := l.m.content()
	must.OK(t, err)
	g.awaitContent(content)
	return g, content
}

// awaitContent waits until all three are voters with that content, in which fsck finds nothing.
func (g *testGroup) awaitContent(want string) {
	g.t.Helper()
	must.Eventually(g.t, "all masters are healthy", func() bool {
		for _, c := range g.up {
			if got, _ := c.master.current.Load().content(); got != want || c.master.Ready() != nil {
				return false
			}
		}
		_, l := g.leader()
		findings, err := l.fsck(g.t)
		return err == nil && findings == "" && len(l.master.current.Load().store.State().Masters) == 3
	})
}

func (g *testGroup) lead(i int) {
	g.t.Helper()
	must.Eventually(g.t, "it leads", func() bool {
		number, l := g.leader()
		_, _ = api.NewGroupServiceClient(l.conn).TransferLeadership(g.t.Context(), &api.TransferLeadershipRequest{Id: fmt.Sprint("m", i)})
		return number == i
	})
}

func TestFsckFindsDamageInARunningMaster(t *testing.T) {
	t.Parallel()
	for _, file := range []string{stateFile, "raft.db"} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			g, want := nativeGroup(t)
			number, l := g.leader()
			follower := (number + 1) % 3
			flip(t, filepath.Join(g.deps[follower].DataDir, file), "target-5")
			findings, err := l.fsck(t)
			if !strings.Contains(findings, file+" is damaged") {
				t.Errorf("fsck finds %q, %v", findings, err)
			}
			must.Eventually(t, "it has found that", func() bool { return strings.Contains(g.up[follower].master.journal.Last().Cause, file) })
			g.awaitContent(want)
		})
	}
}

// Damage from before the checksums matches them. The comparison finds it, also in the leader.
func TestLeaderWithAnotherState(t *testing.T) {
	t.Parallel()
	g, want := nativeGroup(t)
	g.stop(0)
	db, err := bbolt.Open(filepath.Join(g.deps[0].DataDir, stateFile), 0o600, nil)
	must.OK(t, err)
	err = db.Update(func(tx *bbolt.Tx) error {
		return records.Change(tx, trees.Bucket, func(table *records.Table) { table.Put([]byte("a-stray"), nil) })
	})
	must.OK(t, errors.Join(err, db.Close()))
	c := g.start(0)
	g.lead(0)
	must.Eventually(t, "fsck names it", func() bool {
		findings, _ := c.fsck(t)
		return findings == "inconsistent: master m0: its state differs from that of 2 of the 3 masters\n"
	})
	g.awaitContent(want)
	_, err = os.Stat(filepath.Join(g.deps[0].DataDir, damagedStateFile))
	must.OK(t, err)
}

// A master with a damaged log gives no vote, and keeps its files, until the others have a majority.
func TestDamagedLogWaitsForAMajority(t *testing.T) {
	t.Parallel()
	g, want := nativeGroup(t)
	g.stop(0)
	g.stop(1)
	log := filepath.Join(g.deps[0].DataDir, "raft.db")
	flip(t, log, "target-5")
	c := g.start(0)
	must.Eventually(t, "it says why it is not ready, and nobody leads", func() bool {
		return strings.Contains(fmt.Sprint(c.master.Ready()), "raft.db is damaged") && g.up[2].m.raft.LeaderID() == ""
	})
	if b, err := os.ReadFile(log); !bytes.Contains(b, []byte("target-6")) || c.master.journal.Last().Stage != damage.Leaving {
		t.Fatalf("it has not kept its log: %v", err)
	}
	g.start(1)
	must.Eventually(t, "status names it", func() bool {
		_, l := g.leader()
		st, _ := l.status.Status(t.Context(), &api.StatusRequest{})
		return strings.Contains(st.GetDamagedMasters()["m0"], "raft.db is damaged")
	})
	g.awaitContent(want)
}

// A master whose write-ahead log is damaged or gone may lack what it has acknowledged. It is rebuilt.
func TestDamagedWriteAheadLog(t *testing.T) {
	t.Parallel()
	for cause, harm := range map[string]func(t *testing.T, path string){
		"checksum": func(t *testing.T, path string) { t.Helper(); flip(t, path, "target-10") },
		"missing":  func(t *testing.T, path string) { t.Helper(); must.OK(t, os.Remove(path)) },
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			g, _ := nativeGroup(t)
			number, l := g.leader()
			l.m.makeLinks(t, 10, 11)
			want, err := l.m.content()
			must.OK(t, err)
			g.stop(number)
			harm(t, filepath.Join(g.deps[number].DataDir, "raft.wal"))
			c := g.start(number)
			g.awaitContent(want)
			if found := c.master.journal.Last().Cause; !strings.Contains(found, "raft.wal is damaged") || !strings.HasSuffix(found, cause) {
				t.Errorf("it has found %q", found)
			}
		})
	}
}

// The first master of a group that has grown knows the others only from its state. It must find them
// again when it has emptied that, must not begin a cluster of its own, and must not obey another cluster.
func TestRebuildWithoutConfiguredMasters(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 1, 3)
	foreign := start(t, t.TempDir(), nil, testConfig())
	g.deps[0].Masters = []string{strings.Replace(foreign.m.raft.GRPC, ":", ":0", 1)} // sorts first, and so is asked first
	g.start(0)
	_, l := g.leader()
	l.m.bindNative(t)
	l.m.makeLinks(t, 0, 10)
	want, err := l.m.content()
	must.OK(t, err)
	g.start(1)
	g.start(2)
	for _, id := range []string{"m1", "m2"} {
		g.awaitState(id, masterWaiting)
		g.add(id)
	}
	g.awaitContent(want)
	g.stop(0)
	flip(t, filepath.Join(g.deps[0].DataDir, "raft.db"), "target-5")
	g.start(0)
	g.awaitContent(want)
}

// A single master with a damaged file of Raft's does not start. recover then keeps all that its state has.
func TestRecoverADamagedMaster(t *testing.T) {
	t.Parallel()
	mustMove := map[string][]string{"logs": {"raft.db", "raft.wal"}, "target-19": {"raft.wal"}}
	for text, file := range map[string]string{
		"target-15": "raft.db", "CurrentTerm": "raft.db", "logs": "raft.db", "target-19": "raft.wal",
		"disk": "founding.json", "Index": "snapshots/*/meta.json",
	} {
		t.Run(text, func(t *testing.T) {
			t.Parallel()
			dir, cfg := t.TempDir(), testConfig()
			cfg.ID = "m"
			c := start(t, dir, nil, cfg)
			c.m.bindNative(t)
			c.m.makeLinks(t, 0, 10)
			must.OK(t, c.m.node.Snapshot())
			c.m.makeLinks(t, 10, 19)
			must.OK(t, c.m.node.Scrub(t.Context())) // which moves them to raft.db
			c.m.makeLinks(t, 19, 20)
			c.stop()
			paths, err := filepath.Glob(filepath.Join(dir, file))
			must.OK(t, err)
			flip(t, paths[0], text)
			if _, err := startsWith(t, dir); !errors.Is(err, errs.Corrupt) || !strings.Contains(err.Error(), paths[0]) {
				t.Fatalf("it starts with %v", err)
			}
			o := offlineAt(dir)
			o.Config.ID = "m"
			_, err = o.Recover(t.Context(), true)
			for _, name := range mustMove[text] {
				path := filepath.Join(dir, name)
				if !strings.Contains(fmt.Sprint(err), path) || !strings.Contains(err.Error(), "move that file away") {
					t.Fatalf("with %s, recover says %v", name, err)
				}
				must.OK(t, os.Remove(path))
				_, err = o.Recover(t.Context(), true)
			}
			must.OK(t, err)
			if got, err := startsWith(t, dir); err != nil || !strings.Contains(got, "target-19") {
				t.Errorf("the last link is lost, or: %v", err)
			}
		})
	}
}

func TestRecoverTakesTheWriteAheadLog(t *testing.T) {
	t.Parallel()
	dir, cfg := t.TempDir(), testConfig()
	cfg.ID = "m"
	c := start(t, dir, nil, cfg)
	c.m.bindNative(t)
	c.m.makeLinks(t, 0, 10)
	c.stop()
	if b, err := os.ReadFile(filepath.Join(dir, "raft.db")); err != nil || bytes.Contains(b, []byte("target-9")) {
		t.Fatalf("raft.db has the last link, or: %v", err)
	}
	must.OK(t, os.Remove(filepath.Join(dir, stateFile)))
	o := offlineAt(dir)
	o.Config.ID = "m"
	_, err := o.Recover(t.Context(), true)
	must.OK(t, err)
	if got, err := startsWith(t, dir); err != nil || !strings.Contains(got, "target-9") {
		t.Errorf("the last link is lost, or: %v", err)
	}
}

func TestDamagedSnapshotIsReplaced(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := start(t, dir, nil, testConfig())
	c.m.bindNative(t)
	c.m.makeLinks(t, 0, 10)
	must.OK(t, c.m.node.Snapshot())
	paths, err := filepath.Glob(filepath.Join(dir, "snapshots/*/state.bin"))
	must.OK(t, err)
	flip(t, paths[0], "target-5")
	if findings, err := c.fsck(t); !strings.Contains(findings, filepath.Dir(paths[0])+" is damaged") {
		t.Errorf("fsck finds %q, %v", findings, err)
	}
	must.Eventually(t, "fsck finds nothing", func() bool {
		findings, err := c.fsck(t)
		return findings == "" && err == nil
	})
}
