package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

func (n *native) snapshot(t *testing.T, cl *client.Client, source, path string, o client.SnapshotOptions) client.Snapshot {
	t.Helper()
	made, err := cl.Snapshots().Create(bounded(t), source, path, o)
	must.OK(t, err)
	return made
}

func readPath(ctx context.Context, cl *client.Client, path string) ([]byte, error) {
	f, err := cl.Open(ctx, path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.NewSectionReader(f, 0, f.Size()))
}

// A writer raises a counter in a file at each end of a large directory, the first one first. A
// snapshot that is not of one instant finds the last one ahead.
func TestSnapshotsShowOneInstant(t *testing.T) {
	t.Parallel()
	files, hosts := testmode.Bulk[int64](t, 1500, 20_000), testmode.Size(1, 3)
	n := prepareNative(t, hosts, hosts, nil).begin(t)
	cl := n.on(t, 0)
	dir, err := cl.Mkdir(bounded(t), "/scratch/work", client.MkdirOptions{})
	must.OK(t, err)
	var makers errgroup.Group
	makers.SetLimit(256)
	for i := range files {
		makers.Go(func() error {
			at := client.Name{Mount: dir.MountID, Dir: dir.Inode().Number, Name: fmt.Sprint("m", i)}
			return second(cl.Trees().Make(t.Context(), at, client.NewInode{Type: syscall.S_IFREG}))
		})
	}
	must.OK(t, makers.Wait())

	var confirmed atomic.Int64
	raise := func() error {
		text := []byte(strconv.FormatInt(confirmed.Load()+1, 10))
		for _, name := range []string{"a", "z"} {
			if err := harness.Until(bounded(t), func() error { return writeWhole(bounded(t), cl, "/scratch/work/"+name, text) }); err != nil {
				return err
			}
		}
		confirmed.Add(1)
		return nil
	}
	must.OK(t, raise())
	var writer errgroup.Group
	var done atomic.Bool
	writer.Go(func() (err error) {
		for err == nil && !done.Load() {
			err = raise()
		}
		return err
	})
	defer func() { done.Store(true); must.OK(t, writer.Wait()) }()

	for round := range testmode.Size(2, 4) {
		path, least := fmt.Sprint("/scratch/work/.snapshots/", round), confirmed.Load()
		var job errgroup.Group
		job.Go(func() error {
			return second(cl.Snapshots().Create(bounded(t), "/scratch/work", path, client.SnapshotOptions{}))
		})
		if round%2 == 1 {
			n.killLeaderDuring(t, cl, path)
		}
		must.OK(t, job.Wait())
		var counters [2]int64
		for i, name := range []string{"/a", "/z"} {
			text, err := readPath(bounded(t), cl, path+name)
			must.OK(t, err)
			counters[i], _ = strconv.ParseInt(string(text), 10, 64)
		}
		u, err := cl.Usage(bounded(t), path)
		if a, z := counters[0], counters[1]; z < least || a != z && a != z+1 || u.Files != files+2 {
			t.Fatalf("%s has the counters %d and %d after %d, and %d files (%v)", path, a, z, least, u.Files, err)
		}
	}
	n.awaitServing(t) // a master that has just started has heard of no worker
	n.run(t, "fsck")
}

// killLeaderDuring restarts the leader once a job has added some of its files, or has ended.
func (n *native) killLeaderDuring(t *testing.T, cl *client.Client, path string) {
	t.Helper()
	leader := n.leader(t)
	must.Eventually(t, "the job is under way", func() bool {
		all, _, _ := cl.Snapshots().List(t.Context(), path)
		return len(all) == 1 && (all[0].DoneFiles > 0 || all[0].State == client.SnapshotReady)
	})
	leader.Kill()
	launch(t, leader)
}

func TestRemovingTheLastUserFreesTheDisk(t *testing.T) {
	t.Parallel()
	n := prepareNative(t, 1, 1, nil).begin(t)
	cl, data := n.on(t, 0), content("large", ownSegment)
	must.OK(t, writeWhole(bounded(t), cl, "/scratch/work/large", data))
	must.OK(t, writeWhole(bounded(t), cl, "/scratch/witness", content("witness", ownSegment)))
	segments, witness := n.segmentsWith(t, data), n.segmentsWith(t, content("witness", ownSegment))
	n.run(t, "snapshot", "create", "/scratch/work", "/scratch/one")
	n.run(t, "clone", "/scratch/one", "/scratch/clone")
	n.run(t, "snapshot", "rm", "/scratch/one")
	n.run(t, "rm", "-r", "/scratch/work", "/scratch/witness")
	awaitDeleted(t, witness)
	wantPath(t, cl, "/scratch/clone/large", data)
	if got := n.segmentsWith(t, data); len(got) != len(segments) {
		t.Errorf("the bytes are in %q, and were in %q", got, segments)
	}
	n.bind(t, "/other")
	n.refuses(t, "must lie in the same under-store", "clone", "/scratch/clone", "/other/clone")
	n.run(t, "rm", "-r", "/scratch/clone")
	awaitDeleted(t, segments)
	n.run(t, "ufs", "rm", "/scratch")
}

// A log that two hosts have open goes on across a snapshot, which gives it a new content.
func openFilesOutlastASnapshot(t *testing.T, h twoHosts) {
	log := openFile(t, h.a+"log", os.O_RDWR|os.O_CREATE|os.O_APPEND)
	add := func(text string) { must.OK(t, errors.Join(second(log.WriteString(text)), log.Sync())) }
	add("one ")
	tail := openFile(t, h.b+"log", os.O_RDONLY)
	h.run(t, "snapshot", "create", h.dir+"log", h.dir+"kept")
	add("two")
	must.Eventually(t, "the reader follows", func() bool { info, err := tail.Stat(); return err == nil && info.Size() == 7 })
	wantBytes(t, tail, []byte("one two"))
	wantBytes(t, log, []byte("one two"))
	wantFile(t, h.b+"kept", []byte("one "))
}

func TestSchedulesOfSnapshots(t *testing.T) {
	t.Parallel()
	n := prepareNative(t, 1, 1, func(cfg *Config) { cfg.Secure = true }).begin(t)
	admin := n.on(t, 0)
	for _, path := range []string{"/scratch/shared/d/f", "/scratch/secret/f", "/scratch/ann/f"} {
		must.OK(t, writeWhole(bounded(t), admin, path, []byte(path)))
	}
	must.OK(t, second(admin.Symlink(bounded(t), "/scratch/shared/d/up", "../../secret/f", client.AttrChange{})))
	n.run(t, "access", "grant", "ann", "write", "/scratch/ann")
	n.run(t, "access", "grant", "ann", "read", "/scratch/shared")
	dir, err := n.User(t.Context(), "ann")
	must.OK(t, err)
	ann := n.on(t, 0, func(cfg *client.Config) { must.OK(t, cfg.Secure(dir, slog.New(slog.DiscardHandler))) })

	t.Run("grants", func(t *testing.T) {
		n.snapshot(t, admin, "/scratch/secret", "/scratch/secret/own", client.SnapshotOptions{})
		wantError(t, second(ann.Snapshots().Create(bounded(t), "/scratch/secret", "/scratch/ann/stolen", client.SnapshotOptions{})), client.ErrPermission)
		wantError(t, second(ann.Snapshots().Create(bounded(t), "/scratch/ann", "/scratch/shared/put", client.SnapshotOptions{})), client.ErrPermission)
		wantError(t, ann.Snapshots().Remove(bounded(t), "/scratch/secret/own"), client.ErrPermission)
		if all, _, err := ann.Snapshots().List(bounded(t), "/"); len(all) > 0 || err != nil {
			t.Errorf("she sees %+v, %v", all, err)
		}
		n.snapshot(t, ann, "/scratch/shared/d", "/scratch/ann/clone", client.SnapshotOptions{Clone: true})
		wantError(t, second(ann.Open(bounded(t), "/scratch/ann/clone/up")), client.ErrInvalid) // which the masters do not follow for her

		// A writer reads what it shares with a file that it may not write, and then with one that is gone.
		must.OK(t, admin.Remove(bounded(t), "/scratch/shared/d/f", client.RemoveOptions{}))
		e, err := ann.Stat(bounded(t), "/scratch/ann/clone/f", client.StatOptions{WithTicket: true})
		must.OK(t, err)
		n.run(t, "access", "revoke", "ann", "/scratch/shared")
		w, err := ann.Trees().OpenWriter(bounded(t), e)
		must.OK(t, err)
		must.OK(t, second(w.WriteAt([]byte("!"), 0)))
		wantBytes(t, w, []byte("!scratch/shared/d/f"))
		must.OK(t, w.Close())
		n.run(t, "access", "grant", "ann", "read", "/scratch/shared")
	})

	t.Run("jobs", func(t *testing.T) { snapshotsAsJobs(t, n, admin, ann) })

	const history = "/scratch/ann/history"
	first := n.snapshot(t, ann, "/scratch/shared", history, client.SnapshotOptions{Every: "@every 1s", Keep: 2})
	n.snapshot(t, ann, "/scratch/shared", history+"/by-hand", client.SnapshotOptions{})
	await := func(what string, holds func(all []client.Snapshot, schedules []client.SnapshotSchedule) bool) {
		t.Helper()
		must.OK(t, harness.Until(bounded(t), func() error {
			if all, schedules, err := admin.Snapshots().List(t.Context(), history); err != nil || !holds(all, schedules) {
				return fmt.Errorf("want that %s: %+v, %+v, %w", what, all, schedules, err)
			}
			return nil
		}))
	}
	await("the last two stay", func(all []client.Snapshot, _ []client.SnapshotSchedule) bool {
		return len(all) == 3 && all[0].Path == history+"/by-hand" && all[1].Path > first.Path && all[2].State == client.SnapshotReady
	})
	n.run(t, "access", "revoke", "ann", "/scratch/shared")
	await("it stops with its grant", func(_ []client.Snapshot, schedules []client.SnapshotSchedule) bool {
		return len(schedules) == 1 && strings.Contains(schedules[0].Failure, "ann may not read /scratch/shared")
	})
	master := n.Masters()[0]
	master.Kill()
	launch(t, master)
	n.run(t, "access", "grant", "ann", "read", "/scratch/shared")
	await("it goes on after a restart", func(_ []client.Snapshot, schedules []client.SnapshotSchedule) bool {
		return len(schedules) == 1 && schedules[0].Failure == ""
	})
	n.run(t, "mv", history, "/scratch/ann/archive")
	await("it has made two more", func(all []client.Snapshot, _ []client.SnapshotSchedule) bool {
		return len(all) >= 2 && all[1].State == client.SnapshotReady
	})
	n.run(t, "snapshot", "rm", "--schedule", history)
	await("its snapshots outlast it", func(all []client.Snapshot, schedules []client.SnapshotSchedule) bool {
		return len(all) >= 2 && len(schedules) == 0
	})
	if archived := strings.Fields(n.run(t, "ls", "/scratch/ann/archive")); len(archived) < 3 {
		t.Errorf("of those that were moved away, %q are left", archived)
	}
}

// snapshotsAsJobs has a schedule that ann may at first not see, and then not cancel.
func snapshotsAsJobs(t *testing.T, n *native, admin, ann *client.Client) {
	n.snapshot(t, admin, "/scratch/ann/f", "/scratch/yearly", client.SnapshotOptions{Every: "@every 8760h", Keep: 3})
	all, err := admin.Schedules(bounded(t))
	if err != nil || len(all) != 1 {
		t.Fatalf("the schedules are %+v: %v", all, err)
	}
	id, job := all[0].ID, all[0].LastJob
	for command, want := range map[string]string{
		"schedules": "snapshot /scratch/ann/f to /scratch/yearly --keep 3", "ls": "snapshot /scratch/ann/f to /scratch/yearly/2",
		"show " + job: "1 listed, 1 done", "watch " + job: "succeeded",
	} {
		if got := n.run(t, strings.Fields("jobs "+command)...); !strings.Contains(got, want) {
			t.Errorf("jobs %s lacks %q:\n%s", command, want, got)
		}
	}
	wantError(t, second(ann.Job(bounded(t), job)), client.ErrNotFound)
	wantError(t, second(ann.RemoveSchedule(bounded(t), id)), client.ErrNotFound)
	n.run(t, "access", "grant", "ann", "read", "/scratch/yearly")
	if j, _ := await(t, ann, job, nil); j.Schedule != id {
		t.Errorf("she sees %+v", j)
	}
	wantError(t, second(ann.CancelJob(bounded(t), job)), client.ErrPermission)
	wantError(t, second(ann.RemoveSchedule(bounded(t), id)), client.ErrPermission)
	n.run(t, "jobs", "cancel", id)
	if all, err := admin.Schedules(bounded(t)); err != nil || len(all) != 0 {
		t.Errorf("after its end, the schedules are %+v: %v", all, err)
	}
}
