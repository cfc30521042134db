package writeback

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/cespare/xxhash/v2"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// maxReason is where the text of a failure is cut, in bytes.
const maxReason = 1024

var errLost error = errs.Errorf(errs.NotFound, "its bytes were in another object alone, which somebody else has replaced or removed").
	WithHint("write the file again, or remove it")

func idOf(m fsm.Mount, attempt uint64) string { return idPrefix(m) + strconv.FormatUint(attempt, 36) }

// idPrefix begins the IDs of a tree's attempts. Their numbers follow it.
func idPrefix(m fsm.Mount) string {
	sum := sha256.Sum256(m.Back.Key)
	return hex.EncodeToString(sum[:8])
}

// makerOf returns the number of the attempt that has made an object; 0 if it is none of this tree.
func makerOf(m fsm.Mount, object *api.StoredObject) uint64 {
	number, ours := strings.CutPrefix(object.GetDraft(), idPrefix(m))
	if n, err := strconv.ParseUint(number, 36, 64); ours && err == nil {
		return n
	}
	return 0
}

// attempt is one try to bring a key to its state.
type attempt struct {
	*volume

	mount   fsm.Mount
	picked  *tree.Key // as the scheduler saw it
	end     *api.TreeKeyStep
	request *api.UploadRequest // nil if the key is not to be touched after all
	size    int64
	line    *manifest.Line // for the attribute index
	cutOff  uint64         // the last attempt that was not answered, if there is one
}

// run makes an attempt that has begun, and records its end. If that fails, the next one counts it as
// unanswered.
func (v *volume) run(ctx context.Context, picked *tree.Key, number uint64) {
	a := &attempt{volume: v, mount: v.Trees.Mount(v.id), picked: picked}
	a.end = &api.TreeKeyStep{Kind: api.TreeKeyStep_KIND_FAILED, Key: []byte(picked.Name), Attempt: number}
	err := v.Trees.Read(a.prepare)
	if err == nil && a.request != nil {
		err = a.send(ctx)
	}
	if ctx.Err() != nil {
		return
	}
	if err != nil && a.end.GetKind() == api.TreeKeyStep_KIND_FAILED && !isTransient(err) {
		a.end.Kind, a.end.Refusal = api.TreeKeyStep_KIND_REFUSED, []byte(reason(err))
		if len(picked.GetRefusal()) == 0 {
			v.Log.WarnContext(ctx, "the under-store has refused a change, which stays pending; see `millrace pending`", "path", a.path(), "error", err)
		}
	}
	if _, failure := v.step(ctx, a.end); failure != nil {
		a.end.Kind, err = api.TreeKeyStep_KIND_UNANSWERED, failure
	}
	v.count(ctx, a, err)
}

func (a *attempt) path() string { return namespace.Absolute(string(a.mount.Path), a.picked.Path()) }

func isTransient(err error) bool {
	kind := errs.KindOf(err)
	return namespace.Passing(err) || kind == errs.Unknown || kind == errs.Internal || kind == errs.Stale
}

func reason(err error) string {
	text := err.Error()
	return strings.ToValidUTF8(text[:min(len(text), maxReason)], "?")
}

// prepare makes the request from the state that the key has now.
func (a *attempt) prepare(t *tree.Tx) error {
	k := t.Key(a.id, a.picked.Name)
	n := t.Target(k)
	state, xattrs := t.TargetState(k, n)
	a.end.Last, a.end.State, a.size = k.TargetLast(), state, n.GetSize()
	if k.GetAttempt() != a.end.GetAttempt() || k.GetQueue() != a.picked.GetQueue() || !k.In(tree.Uploads) && k.TargetLast() != a.picked.TargetLast() ||
		a.mount.Back == nil || len(obstacles(t, k, n)) > 0 {
		return nil
	}
	r := &api.UploadRequest{
		Volume: a.id, Id: idOf(a.mount, k.GetAttempt()), Over: k.Object(),
		Type: cmp.Or(n.Type(), syscall.S_IFREG), Remove: !n.Exists(), Target: n.GetTarget(), Attr: attrOf(a.mount, n, xattrs),
	}
	if n.Exists() && mayPassOnACL(t, a.mount, k) {
		addACLs(r.GetAttr(), n)
	}
	if reader := t.Reader(k); reader.Exists() && reader.ID != n.ID {
		version, _ := a.Trees.Locate(t, a.mount, reader)
		r.CopyUp = &api.CopyUp{Inode: reader.ID, Version: version}
	}
	if k.IsDir() {
		r.Type = syscall.S_IFDIR
	} else if n.Type() == syscall.S_IFREG {
		if err := a.addBytes(t, r, n); err != nil {
			return err
		}
	}
	if a.request, a.line = r, lineOf(t, a.mount, k, n); len(k.GetUnanswered()) > 0 && !k.IsDir() {
		a.cutOff = slices.Max(k.GetUnanswered())
	}
	return nil
}

// addBytes says where the bytes of a file are.
func (a *attempt) addBytes(t *tree.Tx, r *api.UploadRequest, n tree.Inode) error {
	r.Version, r.Extents = a.Trees.Locate(t, a.mount, n)
	r.KeepMtime, r.KeepXattrs = n.GetUntimed(), len(n.GetObjectTag())+len(r.GetExtents().GetHeaders()["x-amz-meta-xattr"]) > 0
	source, released := t.ObjectOf(n.GetContent())
	switch {
	case released && source == nil:
		return errLost
	case released:
		r.Source, r.Extents = source.Object(), nil
	case source == nil || source.GetStored().GetVersion() != n.GetVersion(): // appends have followed a pinned version
	case len(source.GetUnanswered()) == 0 && (source.GetAttempt() == 0 || source.Name == a.picked.Name):
		r.Source = source.Object()
	}
	return nil
}

// mayPassOnACL reports whether a file system may give an upload the ACL of the old file or of a
// directory, whose own upload can come later. One that the tree has never seen is left alone.
func mayPassOnACL(t *tree.Tx, m fsm.Mount, k *tree.Key) bool {
	if !namespace.IsFileSystem(m) {
		return false
	}
	for dir, _ := ufs.Split(k.Path()); dir != ""; dir, _ = ufs.Split(dir) {
		if above := t.Key(m.ID, dir+"/"); above.GetStored().GetHasAcl() || above.IsPending() && t.InodeOf(above).HasACL() {
			return true
		}
	}
	return k.GetStored().GetHasAcl()
}

// addACLs has c set those of n, and remove others.
func addACLs(c *api.AttrChange, n tree.Inode) {
	c.Acl, c.DefaultAcl = append([]byte{}, n.GetAcl()...), append([]byte{}, n.GetDefaultAcl()...)
}

// attrOf returns the attributes for the object of an inode. An object store gets none of a plain one.
func attrOf(m fsm.Mount, n tree.Inode, xattrs []*api.Xattr) *api.AttrChange {
	if !n.Exists() {
		return nil
	}
	ifSet := func(bit attr.Unset, value uint32) *uint32 {
		if attr.Unset(n.GetUnset())&bit != 0 {
			return nil
		}
		return &value
	}
	c := &api.AttrChange{
		Mode: ifSet(attr.UnsetMode, n.GetMode()&^syscall.S_IFMT), Uid: ifSet(attr.UnsetUID, n.GetUid()), Gid: ifSet(attr.UnsetGID, n.GetGid()),
		Xattrs: xattrs,
	}
	if n.HasACL() {
		addACLs(c, n)
	}
	if !n.IsDir() && (!n.GetPlain() || namespace.IsFileSystem(m)) {
		c.MtimeNs = new(n.GetMtimeNs())
	}
	return c
}

// chooseWorker prefers one that has the file's first bytes. After a failure it takes another.
func (a *attempt) chooseWorker() string {
	live := a.Workers.Live()
	if len(live) == 0 {
		return ""
	}
	last, _ := a.retries.Peek(a.picked.Name)
	if extents := a.request.GetExtents(); last.failures == 0 && len(extents.GetExtents()) > 0 {
		for _, replica := range extents.GetPlaces()[extents.GetExtents()[0].GetSegment()].GetReplicas() {
			if !replica.GetDoubtful() && slices.Contains(live, replica.GetWorker()) {
				return replica.GetWorker()
			}
		}
	}
	return live[(xxhash.Sum64String(a.picked.Name)+uint64(last.failures))%uint64(len(live))]
}

// send has a worker make the attempt, and puts its outcome into the last step.
func (a *attempt) send(ctx context.Context) error {
	if a.request.Worker = a.chooseWorker(); a.request.GetWorker() == "" {
		return errNoWorker
	}
	if a.cutOff != 0 {
		_ = a.Stores.Abandon(ctx, a.mount, a.picked.Name, idOf(a.mount, a.cutOff)) // what stays is hidden, and harms nobody
	}
	reply, err := a.Workers.Upload(ctx, a.request)
	switch {
	case errs.KindOf(err) == errs.Invalid: // another worker has its address
		return errs.E(errs.Unavailable, "", "", err)
	case err != nil:
		a.end.Kind = api.TreeKeyStep_KIND_UNANSWERED
		return errs.Wrap(err, "ask worker", a.request.GetWorker())
	case reply.GetStored() != nil:
		a.noteStored(reply.GetStored())
		a.learn(api.TreeKeyStep_KIND_STORED, reply.GetStored())
	case reply.GetFound() != nil:
		if own, err := a.isOwnObstacle(ctx, a.picked, reply.GetFound()); err != nil {
			return errs.E(errs.Unavailable, "", "", err)
		} else if own {
			return nil
		}
		a.learn(api.TreeKeyStep_KIND_STALE, reply.GetFound())
	case reply.GetSourceGone():
		return a.findSource(ctx)
	default:
		if reply.GetUnconfirmed() {
			a.end.Kind = api.TreeKeyStep_KIND_UNANSWERED
		}
		return errs.Errorf(errs.Kind(reply.GetKind()), "%s", reply.GetFailure())
	}
	return nil
}

func (a *attempt) learn(kind api.TreeKeyStep_Kind, object *api.StoredObject) {
	a.end.Kind, a.end.Maker = kind, makerOf(a.mount, object)
	a.end.Object = &api.StoredObject{Tag: object.GetTag(), Size: object.GetSize()}
	known := &api.StoredObject{Path: []byte(a.picked.Path()), Tag: object.GetTag(), Size: object.GetSize()}
	if kind == api.TreeKeyStep_KIND_STALE {
		known.Tag = []byte(ufs.DirVersion) // of which nothing is cached
	}
	a.Stores.Uploaded(a.mount, known)
}

// findSource follows a copy whose source had another version. The uploader itself may have changed that.
func (a *attempt) findSource(ctx context.Context) error {
	was := a.request.GetSource()
	if string(was.GetPath()) == a.picked.Name {
		found, err := a.Stores.Look(ctx, a.mount, a.picked.Name, true)
		if err == nil && !bytes.Equal(found.GetTag(), was.GetTag()) {
			a.learn(api.TreeKeyStep_KIND_STALE, found)
			return nil
		}
		return errs.E(errs.Unavailable, "", "", cmp.Or[error](err, errs.Stale))
	}
	if err := cmp.Or(a.endOrphan(ctx, string(was.GetPath())), a.check(ctx, string(was.GetPath()))); err != nil {
		return errs.E(errs.Unavailable, "", "", err)
	}
	return a.Trees.Read(func(t *tree.Tx) error {
		source, released := t.ObjectOf(a.end.GetState().GetContent())
		if released && (source == nil || source.GetAttempt() == 0 && source.Name == string(was.GetPath()) && bytes.Equal(source.GetTag(), was.GetTag())) {
			return errLost
		}
		return nil
	})
}

// endOrphan gives up the attempt of a key if nobody is going to record its end. The next one would, but
// that of a source waits for the copy.
func (v *volume) endOrphan(ctx context.Context, name string) error {
	step := &api.TreeKeyStep{Kind: api.TreeKeyStep_KIND_UNANSWERED, Key: []byte(name)}
	err := v.Trees.Read(func(t *tree.Tx) error {
		step.Attempt = t.Key(v.id, name).GetAttempt()
		return nil
	})
	if err == nil && step.GetAttempt() != 0 && !v.isRunning(name) {
		_, err = v.step(ctx, step)
	}
	return err
}
