package native

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

var errAway error = errs.Errorf(errs.Unavailable, "the bucket does not answer")

// object is a file, a symbolic link, or with a slash behind its key a directory.
type object struct {
	data, tag, draft string
	link             bool
	mode             uint32 // 0: it has none
	foreign          bool   // somebody else has written it
}

// objects are what a bucket has, by key.
type objects map[string]object

func (all objects) isDir(p string) bool {
	for key := range all {
		if strings.HasPrefix(key, p+"/") {
			return true
		}
	}
	return p == ""
}

func (all objects) has(data string) bool {
	for _, o := range all {
		if o.data == data {
			return true
		}
	}
	return false
}

// request is a change of the bucket on its way there.
type request struct {
	key     string
	sent    time.Time
	removes bool
	apply   func() *api.UploadReply
}

// bucket is an under-store in memory. As S3 it has tags that depend on the bytes alone, and may have a
// file and a directory of one name. As a file system it has neither. The rig's lock guards it.
type bucket struct {
	ufs.Store
	ufs.Writer

	rig        *rig
	fileSystem bool
	// onRequest and onChange are told of the worker's attempts, and of the objects that it replaces or removes.
	onRequest func(*api.UploadRequest)
	onChange  func(key string, old object)

	objects   objects
	byTag     map[string]string // all bytes that it has ever had
	refused   map[string]bool   // paths
	failing   map[string]bool   // paths whose attempts fail, as when the only copy of a file is away
	perByte   time.Duration     // that an upload takes
	awayUntil time.Time
	delayed   []request
	late      bool // one of them is arriving
	renames   int
	attempts  []string // the paths of all
}

func newBucket(r *rig, fileSystem bool) *bucket {
	return &bucket{
		rig: r, fileSystem: fileSystem, onRequest: func(*api.UploadRequest) {}, onChange: func(string, object) {},
		objects: objects{}, byTag: map[string]string{}, refused: map[string]bool{}, failing: map[string]bool{},
	}
}

// set stores an object, and returns it with its tag.
func (b *bucket) set(key string, o object) object {
	switch {
	case strings.HasSuffix(key, "/"):
		o.tag = ufs.DirVersion
	case b.fileSystem && o.link:
		o.tag = ufs.LinkVersion(o.data)
	case b.fileSystem:
		o.tag = fmt.Sprint("t", len(b.byTag))
	default:
		o.tag = fmt.Sprintf("%.4x", sha256.Sum256([]byte(o.data)))
	}
	b.objects[key], b.byTag[o.tag] = o, o.data
	for dir, _ := ufs.Split(strings.TrimSuffix(key, "/")); dir != "" && b.fileSystem; dir, _ = ufs.Split(dir) {
		b.objects[dir+"/"] = object{tag: ufs.DirVersion, mode: b.objects[dir+"/"].mode}
	}
	return o
}

// belowFile reports whether a file has the name of a directory above p.
func (b *bucket) belowFile(p string) bool {
	for dir, _ := ufs.Split(p); dir != ""; dir, _ = ufs.Split(dir) {
		if _, ok := b.objects[dir]; ok {
			return true
		}
	}
	return false
}

func (b *bucket) info(key string) ufs.Info {
	o := b.objects[key]
	info := ufs.Info{Path: key, Type: ufs.File, Size: int64(len(o.data)), Tag: o.tag, MTime: b.rig.began}
	if p, isDir := strings.CutSuffix(key, "/"); isDir {
		info = ufs.Info{Path: p, Type: ufs.Dir, MTime: b.rig.began}
	}
	if b.fileSystem {
		if info.Attr = (&attr.Attr{Mode: o.mode}); o.mode == 0 {
			info.Attr.Mode = 0o755
		}
		if o.link {
			info.Attr.Link, info.Size, info.Tag = o.data, 0, "empty"
		}
	}
	return info
}

// ask is a request of the leader, which takes its time on the way there and back.
func (b *bucket) ask(ctx context.Context, p string, answer func() error) (err error) {
	dice := b.rig.dice(p)
	if err := wait.For(ctx, latency(dice, 20*time.Millisecond)); err != nil {
		return err
	}
	b.rig.locked(func() {
		if err = errAway; !time.Now().Before(b.awayUntil) {
			err = answer()
		}
	})
	if gone := wait.For(ctx, latency(dice, 20*time.Millisecond)); gone != nil {
		return gone
	}
	return err
}

func (b *bucket) Close() error { return nil }

func (b *bucket) Stat(ctx context.Context, p string) (info ufs.Info, _ error) {
	err := b.ask(ctx, p, func() error {
		switch o, isFile := b.objects[p]; {
		case b.objects.isDir(p) && o.data == "":
			info = b.info(p + "/")
		case isFile:
			info = b.info(p)
		default:
			return errs.NotFound
		}
		return nil
	})
	return info, err
}

func (b *bucket) Current(ctx context.Context, p string) (info ufs.Info, draft string, _ error) {
	err := b.ask(ctx, p, func() error {
		o, ok := b.objects[p]
		if !ok {
			return errs.NotFound
		}
		info, draft = b.info(p), o.draft
		return nil
	})
	return info, draft, err
}

func (b *bucket) Abandon(ctx context.Context, d ufs.Draft) error {
	return b.ask(ctx, d.ID, func() error { return nil })
}

// Rename is for the directories of a file system.
func (b *bucket) Rename(ctx context.Context, from ufs.Info, to ufs.Draft, _ string) (ufs.Info, error) {
	return ufs.Info{}, b.ask(ctx, to.Path, func() error {
		switch {
		case b.belowFile(to.Path):
			return errs.NotDir
		case isWithin(to.Path, from.Path):
			return errs.Invalid
		case len(b.listing(to.Path, ufs.ListOptions{})) > 0:
			return errs.NotEmpty
		}
		for key, o := range maps.Clone(b.objects) {
			if rest, below := strings.CutPrefix(key, from.Path+"/"); below {
				delete(b.objects, key)
				b.objects[to.Path+"/"+rest] = o
			}
		}
		b.set(to.Path+"/", b.objects[to.Path+"/"])
		b.renames++
		b.rig.note("  bucket: rename %q to %q", from.Path, to.Path)
		return nil
	})
}

func (b *bucket) List(ctx context.Context, dir string, opts ufs.ListOptions) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		var infos []ufs.Info
		err := b.ask(ctx, dir+"/", func() error {
			if _, isFile := b.objects[dir]; isFile && !b.objects.isDir(dir) {
				return errs.NotDir
			} else if !b.objects.isDir(dir) {
				return errs.NotFound
			}
			infos = b.listing(dir, opts)
			return nil
		})
		if err != nil {
			yield(ufs.Info{}, err)
			return
		}
		for _, info := range infos {
			if !yield(info, nil) {
				return
			}
		}
	}
}

func (b *bucket) listing(dir string, opts ufs.ListOptions) (infos []ufs.Info) {
	base := ufs.Join(dir, "")
	for _, key := range slices.Sorted(maps.Keys(b.objects)) {
		rest, within := strings.CutPrefix(key, base)
		child := base + strings.SplitAfter(rest, "/")[0]
		switch {
		case !within || !strings.HasPrefix(rest, opts.Prefix):
		case opts.Recursive || rest == "":
			info := b.info(key)
			if info.Marker = info.Type == ufs.Dir; key > opts.After && (!info.Marker || opts.Markers && !b.fileSystem) {
				infos = append(infos, info)
			}
		case opts.Has(dir, child) && (len(infos) == 0 || infos[len(infos)-1].Key() != child):
			infos = append(infos, b.info(child))
		}
	}
	return infos
}

// look is what a worker finds at a key.
func (b *bucket) look(p string) *api.StoredObject {
	o := b.objects[p]
	if b.fileSystem && b.objects.isDir(p) {
		o = object{tag: ufs.DirVersion}
	}
	return &api.StoredObject{Path: []byte(p), Tag: []byte(o.tag), Size: int64(len(o.data)), Draft: o.draft}
}

// change carries out an attempt, if its key has the recorded version.
func (b *bucket) change(r *api.UploadRequest, data string) *api.UploadReply {
	p, isDir := string(r.GetOver().GetPath()), r.GetType() == syscall.S_IFDIR
	found, inTheWay := b.look(p), &api.UploadReply{Found: &api.StoredObject{Tag: []byte(ufs.DirVersion)}}
	old, isFile := b.objects[p]
	made := object{data: data, draft: r.GetId(), link: r.GetType() == syscall.S_IFLNK, mode: r.GetAttr().GetMode()}
	switch {
	case r.GetRemove() && isDir && string(r.GetOver().GetTag()) == ufs.DirVersion:
		if len(b.listing(p, ufs.ListOptions{})) > 0 {
			return inTheWay
		}
		b.remove(p + "/")
	case r.GetRemove() && len(found.GetTag()) == 0:
	case b.fileSystem && b.belowFile(p):
		return inTheWay
	case isDir && !r.GetRemove() && !isFile:
		if b.fileSystem && !b.late || !b.objects.isDir(p) {
			b.set(p+"/", made)
		}
		return &api.UploadReply{Stored: inTheWay.GetFound()}
	case b.fileSystem && made.link && string(found.GetTag()) == ufs.LinkVersion(data):
		return &api.UploadReply{Stored: found}
	case !bytes.Equal(found.GetTag(), r.GetOver().GetTag()) || isDir:
		return &api.UploadReply{Found: found}
	case r.GetRemove():
		b.remove(p)
		b.onChange(p, old)
	default:
		if b.fileSystem && made.link {
			made.draft = ""
		} else if r.GetAttr().MtimeNs == nil {
			made.mode = 0
		}
		b.set(p, made)
		b.onChange(p, old)
		return &api.UploadReply{Stored: b.look(p)}
	}
	return &api.UploadReply{Stored: &api.StoredObject{}}
}

// remove keeps the directory above, as s3fs does.
func (b *bucket) remove(key string) {
	if !b.late {
		b.keepDir(strings.TrimSuffix(key, "/"))
	}
	delete(b.objects, key)
}

func (b *bucket) keepDir(p string) {
	if dir, _ := ufs.Split(p); dir != "" && b.objects.isDir(dir) && b.objects[dir+"/"].tag == "" {
		b.set(dir+"/", object{})
	}
}

// worker follows api/upload.proto, as package cacheworker/internal/upload does.
type worker struct{ *rig }

func (worker) Live() []string { return []string{"w"} }

func (w worker) Upload(ctx context.Context, r *api.UploadRequest) (*api.UploadReply, error) {
	b, p := w.bucket, string(r.GetOver().GetPath())
	w.locked(func() {
		b.attempts = append(b.attempts, p)
		b.onRequest(r)
	})
	dice := w.dice(r.GetId())
	if err := wait.For(ctx, latency(dice, 10*time.Millisecond)); err != nil {
		return nil, err
	}
	data, early := w.prepare(ctx, r)
	if early != nil {
		w.logf("  attempt for %q ends early: %v", p, early)
		return early, nil
	}
	sent := request{key: p, sent: time.Now(), removes: r.GetRemove(), apply: func() *api.UploadReply {
		reply := b.change(r, data)
		w.note("  bucket: %q over %q, type %o, remove %v, %q: %v", p, r.GetOver().GetTag(), r.GetType()>>12, r.GetRemove(), data, reply)
		return reply
	}}
	reply, err := w.send(ctx, sent, dice)
	if gone := wait.For(ctx, latency(dice, 20*time.Millisecond)); gone != nil {
		return nil, gone
	}
	return reply, err
}

func failure(err error, unconfirmed bool) *api.UploadReply {
	return &api.UploadReply{Failure: []byte(err.Error()), Kind: uint32(errs.KindOf(err)), Unconfirmed: unconfirmed}
}

// prepare returns the bytes of an attempt, or its outcome if it does not get that far.
func (w worker) prepare(ctx context.Context, r *api.UploadRequest) (data string, early *api.UploadReply) {
	var found *api.StoredObject
	var away bool
	w.locked(func() {
		found, away = w.bucket.look(string(r.GetOver().GetPath())), time.Now().Before(w.bucket.awayUntil)
	})
	stale := !bytes.Equal(found.GetTag(), r.GetOver().GetTag())
	switch {
	case away:
		return "", failure(errAway, false)
	case r.GetCopyUp() != nil && stale:
		return "", &api.UploadReply{Found: found}
	case r.GetCopyUp() != nil:
		if err := w.copyUp(ctx, w.current(), r.GetCopyUp()); err != nil && !errors.Is(err, errs.Stale) {
			return "", failure(errs.E(errs.Unavailable, "", "", err), false)
		}
	}
	if r.GetVersion() == nil {
		return string(r.GetTarget()), nil
	}
	if data, err := w.bytesOf(&api.ExtentsReply{Object: r.GetSource()}, r.GetVersion().GetSize()); err == nil && r.GetSource() != nil {
		return data, nil
	} else if r.GetExtents() == nil && stale {
		return "", &api.UploadReply{Found: found}
	} else if r.GetExtents() == nil {
		return "", &api.UploadReply{SourceGone: true}
	}
	return w.readSegments(ctx, r)
}

// readSegments takes its time, and fails if the version is gone by then.
func (w worker) readSegments(ctx context.Context, r *api.UploadRequest) (data string, early *api.UploadReply) {
	var perByte time.Duration
	w.locked(func() { perByte = w.bucket.perByte })
	at, size := r.GetExtents(), r.GetVersion().GetSize()
	if perByte > 0 {
		err := wait.For(ctx, perByte*time.Duration(size))
		if err == nil {
			at, err = w.current().Extents(ctx, r.GetVersion())
		}
		if err != nil {
			return "", failure(err, false)
		}
	}
	data, _ = w.bytesOf(at, size)
	return data, nil
}

// send is the one request of an attempt that changes the bucket.
func (w worker) send(ctx context.Context, sent request, dice *rand.Rand) (*api.UploadReply, error) {
	gone := wait.For(ctx, latency(dice, 30*time.Millisecond))
	w.mu.Lock()
	defer w.mu.Unlock()
	switch fault := dice.IntN(5); {
	case w.bucket.failing[sent.key]:
		return failure(errAway, false), nil
	case w.bucket.refused[sent.key]:
		w.note("  bucket refuses %q", sent.key)
		return failure(errs.Permission, false), nil
	case gone == nil && dice.Float64() >= w.faults.request:
		return sent.apply(), nil
	case fault == 0:
		return failure(errAway, false), nil
	case fault <= 2 && w.faults.request > 0:
		w.note("  a request for %q is delayed", sent.key)
		if w.bucket.delayed = append(w.bucket.delayed, sent); sent.removes {
			w.bucket.keepDir(sent.key)
		}
	case fault == 3:
		sent.apply()
	}
	if w.note("  no answer for %q", sent.key); dice.IntN(2) == 0 {
		return nil, errs.Unavailable
	}
	return failure(errAway, true), nil
}

// bytesOf reads a version where the leader says that it is.
func (r *rig) bytesOf(at *api.ExtentsReply, size int64) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if source := at.GetObject(); source != nil {
		o, ok := r.bucket.objects[string(source.GetPath())]
		if !ok || o.tag != string(source.GetTag()) && (!at.GetRewriting() || o.foreign) {
			return "", errs.Errorf(errs.Stale, "the object %q has the tag %q, not %q", source.GetPath(), o.tag, source.GetTag())
		}
		return o.data, nil
	}
	data := make([]byte, size)
	for _, e := range at.GetExtents() {
		s := wire.ToSpan(e)
		for i := range s.Length {
			data[s.Offset+i] = r.disk[s.Position+((s.Skip+i)/s.Stride+1)*block.RecordHeader+s.Skip+i]
		}
	}
	return string(data), nil
}

// extents writes a record into the segment.
func (r *rig) extents(offset int64, data string) []*api.TreeExtent {
	if data == "" {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	e := &api.TreeExtent{Offset: offset, Length: int64(len(data)), Segment: r.segment, Position: int64(len(r.disk)), Stride: int64(len(data))}
	r.disk = append(append(r.disk, make([]byte, block.RecordHeader)...), data...)
	return []*api.TreeExtent{e}
}

func (r *rig) copyUp(ctx context.Context, l *leader, c *api.CopyUp) error {
	at, err := l.Extents(ctx, c.GetVersion())
	if err != nil || at.GetObject() == nil {
		return err
	}
	data, err := r.bytesOf(at, c.GetVersion().GetSize())
	if err != nil {
		return err
	}
	r.logf("  copy-up of %q", data)
	commit := &api.TreeCommit{Inode: c.GetInode(), CopyUp: true, BaseTag: c.GetVersion().GetTag(), Size: int64(len(data)), Extents: r.extents(0, data)}
	_, err = l.Commit(ctx, &api.TreeCommitRequest{Op: r.stamped(r.worker, &api.TreeOp{Change: &api.TreeOp_Commit{Commit: commit}})})
	return err
}
