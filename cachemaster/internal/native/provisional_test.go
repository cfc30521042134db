package native

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// create makes a provisional file, which the client holds open.
func (r *rig) create(p string) (inode uint64) {
	r.t.Helper()
	must.OK(r.t, r.edit(edit.Request{Op: edit.Create, Path: "/" + p}))
	r.read(func(t *tree.Tx) { inode = t.At(volume, p).ID })
	r.locked(func() { r.open = append(r.open, inode) })
	return inode
}

func (r *rig) wantProvisional(want ...uint64) {
	r.t.Helper()
	r.read(func(t *tree.Tx) {
		if got := slices.Collect(t.Provisional()); !slices.Equal(got, want) {
			r.t.Errorf("the provisional files are %v, want %v", got, want)
		}
	})
}

func TestProvisionalFileIsUploadedAfterItsCommit(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		inode := r.create("log")
		r.save("other", "pending")
		must.OK(r.t, r.edit(edit.Request{Op: edit.Rename, Path: "/log", To: "/other"}))
		r.keyStep(api.TreeKeyStep_KIND_CLOSE, "other")
		r.save("_SUCCESS", "")
		r.restart(2 * time.Minute)
		r.sleep(2 * time.Minute)
		r.flush("", 0)
		r.wantObjects("_SUCCESS=")
		r.wantProvisional(inode)

		commit := r.whole("events")
		commit.Inode = inode
		_, err := r.write("log", commit)
		must.OK(r.t, err)
		r.locked(func() { r.open = nil })
		r.sleep(2 * time.Minute)
		r.wantObjects("_SUCCESS=", "other=events")
		r.wantProvisional()
	})
}

// The old file is removed before, during or after its upload. The new one is committed or given up.
func TestProvisionalFileHoldsBackNoDelete(t *testing.T) {
	t.Parallel()
	for seed := range uint64(12) {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, seed, "s3://bucket", nil)
			r.save("part", "old")
			for seed%3 == 1 && r.attempts("part") == 0 {
				r.sleep(time.Millisecond)
			}
			if seed%3 == 2 {
				r.flush("", 0)
				r.locked(func() { r.faults = faults{request: 0.3, raft: 0.1} })
			}
			must.OK(t, r.edit(edit.Request{Op: edit.Remove, Path: "/part"}))
			commit, want := r.whole("new"), []string{"part=new"}
			commit.Inode = r.create("part")
			r.flush("", 0)
			r.wantObjects()
			r.locked(func() { r.faults = faults{} })
			_, err := r.write("part", &api.TreeCommit{Inode: commit.GetInode(), AppendFrom: new(int64(0)), Size: 1, Extents: r.extents(0, "x")})
			if !errors.Is(err, errs.Busy) {
				t.Errorf("an append gives %v", err)
			}
			if seed%2 == 0 {
				_, err = r.write("part", commit)
			} else {
				want, err = nil, r.edit(edit.Request{Op: edit.Remove, Path: "/part"})
			}
			must.OK(t, err)
			r.flush("", 0)
			r.wantObjects(want...)
		})
	}
}

func TestAbandonedFileIsRemoved(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		inode := r.create("part")
		_, err := r.change(&api.TreeLink{Inode: inode, At: named("link")})
		must.OK(r.t, err)
		r.locked(func() { r.open = nil })
		r.sleep(30 * time.Second)
		r.wantProvisional(inode)
		r.restart(time.Second)
		r.sleep(time.Minute)
		r.wantProvisional()
		if r.wantChildren(""); r.attempts("") > 0 || r.keys() != "" {
			r.t.Errorf("it has caused %d attempts, and left the keys %s", r.attempts(""), r.keys())
		}
	})
}
