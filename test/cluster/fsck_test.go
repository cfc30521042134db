package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/gateway/document"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// fsck runs the command. It returns the findings by kind, and wants the exit status of the summary.
func (n *native) fsck(t *testing.T, args ...string) (map[string][]client.FsckFinding, client.FsckSummary) {
	t.Helper()
	out, failed := n.Run(bounded(t), append([]string{"fsck", "-o", "json"}, args...)...)
	found, summary := map[string][]client.FsckFinding{}, client.FsckSummary{}
	for line := range strings.Lines(out) {
		var f client.FsckFinding
		must.OK(t, errors.Join(json.Unmarshal([]byte(line), &f), json.Unmarshal([]byte(line), &summary)))
		found[f.Kind] = append(found[f.Kind], f)
	}
	if len(found["summary"]) != 1 || summary.Sound() != (failed == nil) {
		t.Fatalf("fsck %v: %v\n%s", args, failed, out)
	}
	return found, summary
}

// fsckNames wants exactly some files to be unreadable, each as "KIND PATH".
func (n *native) fsckNames(t *testing.T, args string, want ...string) map[string][]client.FsckFinding {
	t.Helper()
	found, _ := n.fsck(t, strings.Fields(args)...)
	var got []string
	for _, f := range slices.Concat(found[client.FsckInconsistent], found[client.FsckDamaged], found[client.FsckUnavailable], found[client.FsckSuspect]) {
		got = append(got, f.Kind+" "+f.Path)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Fatalf("fsck %s names %q, want %q\n%+v", args, got, want, found)
	}
	return found
}

// fsckSays wants a text in what the command prints.
func (n *native) fsckSays(t *testing.T, want string, args ...string) {
	t.Helper()
	out, err := n.Run(bounded(t), append([]string{"fsck"}, args...)...)
	if t.Logf("fsck %v\n%s", args, out); !strings.Contains(out, want) {
		t.Fatalf("it lacks %q: %v", want, err)
	}
}

func (n *native) statCopies(t *testing.T, path string) client.Copies {
	t.Helper()
	var doc document.Stat
	must.OK(t, json.Unmarshal([]byte(n.run(t, "stat", "-o", "json", path)), &doc))
	return *doc.Copies
}

// flipBitOf damages the first bytes of data in one of their replicas.
func (n *native) flipBitOf(t *testing.T, data []byte) (replica string) {
	t.Helper()
	replica = n.segmentsWith(t, data)[0]
	flip(t, replica, data)
	return replica
}

func TestFsck(t *testing.T) {
	t.Parallel()
	n := prepareNative(t, 1, 3, defaultTimers).begin(t, "copies=3")
	n.bind(t, "/single", "copies=1")
	cl, big := n.on(t, 0), content("big", ownSegment)
	must.OK(t, writeWhole(bounded(t), cl, "/scratch/big", big))
	var hit []byte
	for i, shared := 0, false; !shared; i++ { // a segment may end between the two
		intact := content(fmt.Sprint("intact", i), 1000)
		hit = content(fmt.Sprint("hit", i), 1000)
		must.OK(t, errors.Join(writeWhole(bounded(t), cl, "/single/hit", hit), writeWhole(bounded(t), cl, "/single/other/intact", intact)))
		shared = slices.Equal(n.segmentsWith(t, hit), n.segmentsWith(t, intact))
	}
	threeGood := func() bool {
		c := n.statCopies(t, "/scratch/big")
		return c.Wanted == 3 && c.Usable == 3 && len(c.Workers) == 3 &&
			!slices.ContainsFunc(c.Workers, func(w client.WorkerCopy) bool { return w.State != "good" || w.Bytes != ownSegment })
	}
	eventually(t, "the masters know that all three have synced", func() bool {
		s, err := cl.Fsck(t.Context(), client.FsckOptions{}, func(client.FsckFinding) error { return nil })
		return err == nil && s.ReadBytes > 3*ownSegment && threeGood()
	})
	t.Log(n.run(t, "stat", "/scratch/big"))
	if _, s := n.fsck(t); s.Inodes != 6 || s.Segments < 2 || len(s.Found) > 0 {
		t.Fatalf("of a sound cluster: %+v", s)
	}
	n.refuses(t, "not in a native under-store", "fsck", "/elsewhere")

	if _, s := n.fsck(t, "--quick"); s.Segments < 2 || s.ReadReplicas > 0 {
		t.Fatalf("--quick: %+v", s)
	}

	// One of three copies. The leader's own checks may find and replace it first.
	var flipped string
	eventually(t, "the flipped bit is found", func() bool {
		eventually(t, "three copies are good", threeGood)
		flipped = n.flipBitOf(t, big)
		bad := n.fsckNames(t, "/scratch")[client.FsckBadReplica]
		return len(bad) == 1 && strings.Contains(bad[0].Detail, flipped)
	})

	// A replica that nothing names: 1 is below the numbers of the trees.
	stray := filepath.Join(filepath.Dir(flipped), "0000000000000001.seg")
	putFile(t, stray, nil)
	n.fsckSays(t, "1 replica belongs to no segment: --remove-unreferenced", "--quick")
	n.fsckSays(t, "1 will be deleted", "--quick", "--remove-unreferenced")
	awaitDeleted(t, []string{stray})

	// The only copy of a segment that two files share.
	n.flipBitOf(t, hit)
	if f := n.fsckNames(t, "", "damaged /single/hit")[client.FsckDamaged][0]; !slices.Equal(f.Ranges, []client.FsckRange{{Length: 1000}}) {
		t.Errorf("%+v", f)
	}
	n.fsckNames(t, "/single/other")
	n.fsckSays(t, "suspect       /single/hit: 1,000 bytes at 0-999", "--quick")
	putFile(t, stray, nil)
	n.fsckSays(t, "none is removed", "--remove-unreferenced")
	n.run(t, "rm", "/single/hit")
	n.fsckNames(t, "/single")
	eventually(t, "the damaged one of three copies is replaced", threeGood)

	// A worker is down: first the masters do not know it yet, and then they do.
	last := content("last", ownSegment)
	must.OK(t, writeWhole(bounded(t), n.on(t, 2), "/single/last", last))
	n.run(t, "rm", "-r", "/single/other")
	n.Workers()[2].Kill()
	n.fsckNames(t, "", "unavailable /single/last")
	eventually(t, "the worker is silent", func() bool { return n.statCopies(t, "/single/last").Workers[0].State == "silent" })
	if found := n.fsckNames(t, "--quick", "unavailable /single/last"); len(found[client.FsckDegraded]) != 1 {
		t.Errorf("/scratch/big has two copies, and it finds %+v", found)
	}
	n.fsckSays(t, "its workers are down")

	// It returns without that replica.
	must.OK(t, os.Remove(n.segmentsWith(t, last)[0]))
	launch(t, n.Workers()[2])
	eventually(t, "the worker is back", func() bool { return n.statCopies(t, "/single/last").Workers[0].State != "silent" })
	eventually(t, "the file is named", func() bool {
		found, _ := n.fsck(t, "/single/last")
		return len(found[client.FsckDamaged]) == 1 && found[client.FsckDamaged][0].Bytes == ownSegment
	})
}

// TestFsckUnderWriters lasts until segments were compacted and deleted many times.
func TestFsckUnderWriters(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 1, 3, nil).begin(t, "copies=3")
	var writers errgroup.Group
	var stop atomic.Bool
	for w := range 3 {
		cl := n.on(t, w)
		writers.Go(func() (err error) {
			for i := 0; err == nil && !stop.Load(); i++ {
				size := cmp.Or(int64(i%20)*10_000, ownSegment)
				err = writeWhole(t.Context(), cl, fmt.Sprintf("/scratch/%d/%d", i%7, i*i%50), content("f", size))
			}
			return err
		})
	}
	defer func() {
		stop.Store(true)
		must.OK(t, writers.Wait())
	}()
	cl, runs, deleted := n.on(t, 0), 0, 0
	for seen := []string(nil); deleted < 100 && !t.Failed(); runs++ {
		o := client.FsckOptions{Path: []string{"", "/scratch"}[runs%2], Quick: runs%5 > 0}
		_, err := cl.Fsck(bounded(t), o, func(f client.FsckFinding) error {
			if f.Kind != client.FsckDegraded { // a secondary may lag
				t.Errorf("%+v: %+v", o, f)
			}
			return nil
		})
		now, globErr := filepath.Glob(n.segments + "/*/*.seg")
		must.OK(t, errors.Join(err, globErr))
		deleted, seen = deleted+len(slices.DeleteFunc(seen, func(p string) bool { return slices.Contains(now, p) })), now
	}
	t.Logf("%d checks", runs)
}
