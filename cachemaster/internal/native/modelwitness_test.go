package native

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/ufs"
)

// event is the request for a marker, or the delete of the last object with some bytes.
type event struct {
	at        time.Time
	key, data string
	objects   objects
	arrived   []string
	refusedAt time.Time
	disturbed map[string]bool
	pinned    time.Time // when the version of the marker was made, if a later one exists
	// unconfirmed says that the leader never got the answer to the upload of the object that was deleted.
	unconfirmed bool
	// newest is the key of the last upload of its bytes. If that is another one, it was deleted first.
	newest string
}

// witness watches the bucket and the log, between the model's steps too. The rig's lock guards it.
type witness struct {
	r *rig

	versions    map[string]string    // the bytes of the tree's tags
	adopted     map[string]bool      // tags of objects that a client has changed, or moved
	destroyed   map[string]bool      // bytes of which somebody else has replaced or removed an object
	retried     map[string]bool      // keys that were refused: their deletes no longer wait for later renames
	disturbed   map[string]bool      // keys that a delayed request has changed
	begun       map[string]time.Time // the last attempt of each key
	unconfirmed map[string]bool      // keys whose object the leader has only found, since its upload had no answer
	replaced    map[string]time.Time // when an object with some bytes was last replaced by other bytes
	undone      map[string]bool      // bytes whose object a delayed request has taken away, until the next check
	uploadedTo  map[string]string    // the key of the last upload of some bytes

	numbered         []time.Time // when each number of the counter was given out
	refusedAt        time.Time   // when a key was last among the refused ones
	markers, deletes []event
	dropped          []tree.Inode // by the uploader, with their last names
}

func newWitness(r *rig) *witness {
	w := &witness{
		r: r, versions: map[string]string{}, adopted: map[string]bool{}, destroyed: map[string]bool{}, disturbed: map[string]bool{},
		begun: map[string]time.Time{}, retried: map[string]bool{},
		unconfirmed: map[string]bool{}, replaced: map[string]time.Time{}, undone: map[string]bool{}, uploadedTo: map[string]string{},
	}
	r.applying.Lock()
	defer r.applying.Unlock()
	r.watch = w.watchOp
	r.locked(func() { r.bucket.onRequest, r.bucket.onChange = w.onRequest, w.onChange })
	return w
}

func isMarker(p string) bool { return strings.HasSuffix(p, "_SUCCESS") }

func (w *witness) onRequest(r *api.UploadRequest) {
	b := w.r.bucket
	if p := string(r.GetOver().GetPath()); isMarker(p) && !r.GetRemove() && r.GetType() != syscall.S_IFDIR {
		var pinned time.Time
		w.r.read(func(t *tree.Tx) {
			if k := t.Key(volume, p); k.IsPinned() {
				pinned = w.numbered[k.TargetLast()]
			}
		})
		w.markers = append(w.markers, event{
			at: w.begun[p], key: p, objects: maps.Clone(b.objects), arrived: slices.Collect(maps.Values(b.byTag)), refusedAt: w.refusedAt,
			disturbed: maps.Clone(w.disturbed), pinned: pinned,
		})
	}
}

func (w *witness) onChange(key string, old object) {
	if old.foreign && !w.adopted[old.tag] {
		w.r.t.Errorf("%q of somebody else was replaced or removed", key)
	}
	b := w.r.bucket
	now, stays := b.objects[key]
	switch w.uploadedTo[now.data] = key; {
	case now.data == old.data:
	case b.late:
		w.undone[old.data] = true
	case stays:
		w.replaced[old.data] = time.Now()
	case w.retried[key] || b.objects.has(old.data):
	case w.undone[old.data] || w.replaced[old.data].After(w.begun[key]): // the leader had seen them arrive under another name
	default:
		w.deletes = append(w.deletes, event{
			at: time.Now(), key: key, data: old.data, unconfirmed: w.unconfirmed[key], newest: w.uploadedTo[old.data], refusedAt: w.refusedAt,
		})
	}
}

// files returns the regular files of the tree, by their paths.
func (r *rig) files() map[string]tree.Inode {
	all := map[string]tree.Inode{}
	r.read(func(t *tree.Tx) {
		for k := range t.Keys(volume, "", "") {
			if n := t.InodeOf(k); n.Type() == syscall.S_IFREG {
				all[k.Name] = n
			}
		}
	})
	return all
}

func (w *witness) watchOp(op *api.TreeOp) func(*api.TreeResult) {
	var before map[string]tree.Inode
	var refusing bool
	w.r.read(func(t *tree.Tx) { refusing = t.Volume(volume).GetRefusedKeys() > 0 })
	for _, step := range op.GetKeySteps().GetSteps() {
		kind := step.GetKind()
		if before == nil && kind != api.TreeKeyStep_KIND_BEGIN && kind != api.TreeKeyStep_KIND_STORED && kind != api.TreeKeyStep_KIND_DISCARD {
			before = w.r.files()
		}
	}
	return func(result *api.TreeResult) {
		adopts := len(op.GetBelow().GetNames()) > 0 && tree.Failure(result) == nil && !result.GetOutdated()
		var after map[string]tree.Inode
		if before != nil || adopts {
			after = w.r.files()
		}
		w.r.mu.Lock()
		defer w.r.mu.Unlock()
		w.r.read(func(t *tree.Tx) {
			for uint64(len(w.numbered)) <= t.Counter() {
				w.numbered = append(w.numbered, time.Now())
			}
		})
		if refusing {
			w.refusedAt = time.Now()
		}
		for _, step := range op.GetKeySteps().GetSteps() {
			w.onStep(step)
		}
		for _, a := range op.GetBelow().GetNames() {
			w.r.note("  adopt %q %s: %v", a.GetObject().GetPath(), a.GetObject().GetTag(), adopts)
			tag := string(a.GetObject().GetTag())
			w.adopted[tag] = w.adopted[tag] || adopts
		}
		stays := map[uint64]bool{}
		for _, n := range after {
			if stays[n.ID] = true; n.GetObjectTag() != nil && n.GetContent() != 0 {
				w.versions[n.Tag()] = w.r.bucket.byTag[string(n.GetObjectTag())]
			}
		}
		for p, n := range before {
			if n.Name = []byte(p); !stays[n.ID] {
				w.dropped = append(w.dropped, n)
			}
		}
	}
}

func (w *witness) onStep(step *api.TreeKeyStep) {
	key, kind := string(step.GetKey()), step.GetKind()
	switch {
	case kind == api.TreeKeyStep_KIND_BEGIN:
		w.begun[key] = time.Now()
	case kind == api.TreeKeyStep_KIND_REFUSED:
		w.retried[key] = true
	case kind == api.TreeKeyStep_KIND_STORED:
		delete(w.unconfirmed, key)
	case step.GetMaker() != 0:
		w.unconfirmed[key] = true
	}
	w.r.note("  step %s %q %s", kind.String()[5:], key, step.GetObject().GetTag())
}

func (w *witness) takeEvents() (markers, deletes []event) {
	w.r.locked(func() { markers, deletes, w.markers, w.deletes = w.markers, w.deletes, nil, nil })
	return markers, deletes
}

// checkLosses wants no file to have left the tree before its bytes had reached the bucket.
func (w *witness) checkLosses() {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	for _, n := range w.dropped {
		if data := w.versions[n.Tag()]; data != "" && !slices.Contains(slices.Collect(maps.Values(w.r.bucket.byTag)), data) {
			w.r.t.Errorf("%q has left the tree, and the bucket never had its %q", n.GetName(), data)
		}
	}
	w.dropped = nil
}

func (w *witness) bytesOfTag(tag string) (data string, known bool) {
	w.r.locked(func() { data, known = w.versions[tag] })
	return data, known
}

func (w *witness) wasDestroyed(data string) (was bool) {
	w.r.locked(func() { was = w.destroyed[data] })
	return was
}

// isDisturbed reports whether a delayed request has changed p or something below it.
func (w *witness) isDisturbed(p string) (is bool) {
	w.r.locked(func() {
		for key := range w.disturbed {
			is = is || isWithin(key, p)
		}
	})
	return is
}

// arrived returns all bytes that the bucket has ever had.
func (w *witness) arrived() (all []string) {
	w.r.locked(func() { all = slices.Collect(maps.Values(w.r.bucket.byTag)) })
	return all
}

// arrive has the bucket get the requests that were delayed for at least an age, up to the first one
// that changes it. It returns the key of that; "" if there is none.
func (w *witness) arrive(age time.Duration) string {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	for b := w.r.bucket; len(b.delayed) > 0 && time.Since(b.delayed[0].sent) >= age; {
		i := 0
		if age == 0 {
			i = w.r.dice(fmt.Sprint(len(b.delayed))).IntN(len(b.delayed))
		}
		late, before := b.delayed[i], maps.Clone(b.objects)
		b.delayed = slices.Delete(b.delayed, i, i+1)
		w.r.note("a delayed request arrives")
		if dir, _ := ufs.Split(late.key); b.fileSystem && !b.objects.isDir(dir) { // one system call makes no parents
			continue
		}
		b.late = true
		late.apply()
		if b.isHidden(late.key, before) {
			b.objects = before
		}
		if b.late = false; !maps.Equal(before, b.objects) {
			w.disturbed[late.key] = true
			return late.key
		}
	}
	return ufs.Absent
}

// isHidden reports whether a delayed request for p has made what no lookup in S3 can find: an empty
// object beside a directory, which counts as its marker, or a marker beside a file.
func (b *bucket) isHidden(p string, before objects) bool {
	for key, o := range b.objects {
		if o.data == "" && b.objects.isDir(key) {
			return true
		}
	}
	o, isFile := b.objects[p]
	besideDir := false
	b.rig.read(func(t *tree.Tx) { // what is about to be uploaded counts too
		besideDir = isFile && o.data == "" && o != before[p] && t.InodeOf(t.Key(volume, p+"/")).Exists() && !b.fileSystem
		isFile = isFile || t.InodeOf(t.Key(volume, p)).Exists() && !b.fileSystem
	})
	return besideDir || isFile && before[p+"/"] != b.objects[p+"/"]
}
