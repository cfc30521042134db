package native

import (
	"errors"
	"strings"
	"testing"
	"time"

	"millrace/api"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/must"
)

func TestRenameOfAnObjectWaitsForItsCopy(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.setForeign("inbox", "sunday")
		r.wantChildren("", "inbox of 6")
		r.setForeign("inbox", "monday")
		must.OK(r.t, r.edit(edit.Request{Op: edit.Rename, Path: "/inbox", To: "/archive"}))
		r.setForeign("inbox", "tuesday")
		r.wantFailed()
		r.wantObjects("archive=monday", "inbox=tuesday")
	})
}

func TestRenameOfADirectoryWaitsForItsCopies(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.save("inbox/f", "monday")
		r.wantFailed()
		r.sleep(5 * time.Minute) // its replicas are released
		must.OK(r.t, r.edit(edit.Request{Op: edit.Rename, Path: "/inbox", To: "/archive"}))
		r.setForeign("inbox/f", "tuesday")
		r.wantFailed()
		r.wantObjects("archive/f=monday", "inbox/f=tuesday")
	})
}

func TestAppendToAReplacedObject(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		appendTo := func(p string, inode uint64) {
			_, err := r.write(p, &api.TreeCommit{Inode: inode, AppendFrom: new(int64(3)), Size: 8, Extents: r.extents(3, "+ours")})
			must.OK(r.t, err)
		}
		r.setForeign("by path", "old")
		r.setForeign("open", "old")
		r.wantChildren("", "by path of 3", "open of 3")
		inode, err := r.change(&api.TreeSetAttr{At: named("open")})
		must.OK(r.t, err)
		r.setForeign("by path", "theirs")
		r.setForeign("open", "theirs")
		appendTo("by path", 0)
		appendTo("", inode)
		r.wantObjects(string(r.wantFailed("/open CONFLICT")[0].GetSavedAs()[1:])+"=+ours", "by path=theirs+ours", "open=theirs")
		(&model{rig: r}).checkTables()
	})
}

func TestNamesThatABucketCannotTakeAreRefused(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		deep := strings.Repeat("/"+strings.Repeat("d", 250), 4)
		r.save("a"+deep+"/f", "1")
		for name, request := range map[string]edit.Request{
			"Latin-1":               {Op: edit.Mkdir, Path: "/caf\xe9"},
			"too long by its slash": {Op: edit.Mkdir, Path: "/a" + deep + "/" + strings.Repeat("d", 18)},
			"too long by a rename":  {Op: edit.Rename, Path: "/a", To: "/" + strings.Repeat("a", 19)},
		} {
			if err := r.edit(request); !errors.Is(err, errs.Invalid) {
				r.t.Errorf("%s: %v", name, err)
			}
		}
		r.mustMove("a", strings.Repeat("a", 18))
	})
}

func TestUploadedBytesStayUntilSpaceIsShort(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		wantLive := func(want int64) {
			r.read(func(t *tree.Tx) {
				if live := t.Segment(r.segment).GetLive(); live != want {
					r.t.Errorf("after %v the segments have %d bytes, want %d", time.Since(r.began), live, want)
				}
			})
		}
		r.ample.Store(true)
		r.save("f", "12")
		r.wantFailed()
		r.skip(time.Hour)
		r.sleep(5 * time.Second)
		wantLive(2)
		r.save("g", "345")
		_, err := r.current().Renew(r.current().ctx, &api.RenewRequest{Session: r.worker, Disk: &api.DiskReport{OutOfSpace: true}})
		must.OK(r.t, err)
		r.sleep(4 * time.Second)
		wantLive(0)
		r.wantObjects("f=12", "g=345")
	})
}
