package attrindex

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/manifest"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/ufs"
)

const (
	// maxRaces bounds how often one save loses to other clusters.
	maxRaces = 5
	// maxChanged bounds the paths that a refresh names.
	maxChanged = 1000
)

var errTooLarge error = errs.Errorf(errs.NoSpace, "it would take more than %v of the leader's memory", size.Bytes(maxBytes)).
	WithHint("bind parts of the bucket by themselves")

// Refresh reads the object if it has changed, and returns the first paths whose lines are new.
// After an error that retries do not mend, those that were read before stay.
func (x *Index) Refresh(ctx context.Context) (changed []string, _ error) {
	err := x.withStore(ctx, func(store ufs.Store) error {
		x.mu.Lock()
		before := x.lines.Copy()
		x.mu.Unlock()
		if replaced, err := x.read(ctx, store); !replaced {
			return err
		}
		x.mu.RLock()
		defer x.mu.RUnlock()
		x.lines.Scan(func(p fsm.Path, l *manifest.Line) bool {
			if old, _ := before.Get(p); old == nil || old.ChangedNs != l.ChangedNs {
				changed = append(changed, strings.TrimSuffix(string(p), "/"))
			}
			return len(changed) < maxChanged
		})
		return nil
	})
	return changed, errs.Wrap(err, "read the attribute index", x.name)
}

func (x *Index) withStore(ctx context.Context, use func(ufs.Store) error) error {
	if err := x.io.Acquire(ctx, 1); err != nil {
		return err
	}
	defer x.io.Release(1)
	store, release, err := x.open(ctx)
	if err != nil {
		return err
	}
	defer release()
	return use(store)
}

// Find returns the object at the root of an under-store; the zero value if there is none.
func Find(ctx context.Context, store ufs.Store) (ufs.Info, error) { return find(ctx, store, Name) }

func find(ctx context.Context, store ufs.Store, name string) (info ufs.Info, err error) {
	if w, ok := ufs.As[ufs.Writer](store); ok {
		info, _, err = w.Current(ctx, name)
	}
	if kind := errs.KindOf(err); kind == errs.NotFound || kind == errs.IsDir {
		return ufs.Info{}, nil
	}
	return info, err
}

func (x *Index) read(ctx context.Context, store ufs.Store) (replaced bool, _ error) {
	began := time.Now()
	info, lines, err := x.fetch(ctx, store)
	for i := 0; i < maxRaces && (errors.Is(err, errs.Stale) || errors.Is(err, errs.NotFound)); i++ {
		info, lines, err = x.fetch(ctx, store)
	}
	if err != nil && !IsLasting(err) {
		return false, err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	switch x.checked = began; {
	case errors.Is(err, errs.Permission): // the next call tries again
	case err != nil:
		x.stored, x.unusable = info, err
	case lines != nil:
		maps.DeleteFunc(x.changes, func(_ fsm.Path, l *manifest.Line) bool { return !lines.apply(l) })
		x.stored, x.unusable, x.lines = info, nil, *lines
	}
	return err == nil && lines != nil, err
}

// fetch returns the object, and its lines unless they were read before.
func (x *Index) fetch(ctx context.Context, store ufs.Store) (ufs.Info, *table, error) {
	info, err := find(ctx, store, x.name)
	if errors.Is(err, errs.Permission) { // some credentials may not ask for what is missing
		listed, failed := isListed(ctx, store, x.name)
		if failed != nil && !IsLasting(failed) {
			return info, nil, failed
		}
		if x.denied.Store(listed); x.stored.Type == 0 {
			err = nil
		}
	} else if err == nil && (info.Size == 0 || info.Tag == x.stored.Tag) {
		x.denied.Store(false)
	}
	if err != nil || info.Tag == x.stored.Tag && !x.checked.IsZero() && !errors.Is(x.unusable, errs.Archived) {
		return info, nil, err
	} else if info.Size == 0 {
		return info, &table{}, nil
	}
	lines, err := readLines(ctx, store, info, x.only)
	if err == nil || IsLasting(err) {
		x.denied.Store(errors.Is(err, errs.Permission))
	}
	return info, lines, err
}

func isListed(ctx context.Context, store ufs.Store, p string) (bool, error) {
	dir, name := ufs.Split(p)
	for info, err := range store.List(ctx, dir, ufs.ListOptions{Prefix: name, Ordered: true, Want: 1}) {
		if errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir) {
			break
		}
		return info.Path == p, err
	}
	return false, nil
}

// IsLasting reports whether an error of an index needs an operator.
func IsLasting(err error) bool {
	return slices.Contains([]errs.Kind{errs.Permission, errs.ReadOnly, errs.Invalid, errs.Unsupported, errs.Archived, errs.NoSpace, errs.Corrupt}, errs.KindOf(err))
}

func readObject(ctx context.Context, store ufs.Store, info ufs.Info) ([]byte, error) {
	body, err := store.Read(ctx, ufs.Object{Path: info.Path, Tag: info.Tag, Length: info.Size}, block.Extent{Length: info.Size})
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(body, info.Size))
	return data, cmp.Or(err, body.Close())
}

func readLines(ctx context.Context, store ufs.Store, info ufs.Info, only string) (*table, error) {
	if info.Size > maxBytes {
		return nil, errTooLarge
	}
	data, err := readObject(ctx, store, info)
	if err != nil {
		return nil, err
	}
	lines := &table{}
	err = manifest.Scan(bytes.NewReader(data), &manifest.Head{}, func(l *manifest.Line) bool {
		if strings.HasPrefix(string(l.Path), only) && admit(l) {
			lines.apply(l)
		}
		return lines.bytes <= maxBytes
	})
	switch {
	case err != nil && !IsLasting(err):
		err = errs.E(errs.Corrupt, "", "", err).WithHint("delete that object, and run `millrace ufs import`")
	case lines.bytes > maxBytes:
		err = errTooLarge
	}
	return lines, err
}

// Save returns when the objects have the changes that were made before the call.
func (x *Index) Save(ctx context.Context) error {
	err := x.save(ctx)
	for _, o := range x.others.all() {
		err = cmp.Or(err, o.save(ctx))
	}
	x.refused.Store(IsLasting(err))
	return err
}

func (x *Index) save(ctx context.Context) error {
	if !x.isChanged() {
		return nil
	}
	err := x.withStore(ctx, func(store ufs.Store) (err error) {
		for range maxRaces {
			if _, err = x.read(ctx, store); err == nil && x.isChanged() {
				err = x.write(ctx, store)
			}
			if !errors.Is(err, errs.Stale) && !errors.Is(err, errs.NotFound) {
				break
			}
		}
		return err
	})
	return errs.Wrap(err, "write the attribute index", x.name)
}

// write removes the object if no line is left.
func (x *Index) write(ctx context.Context, store ufs.Store) (err error) {
	x.mu.Lock()
	lines, changes, tooLarge := x.lines.Copy(), maps.Clone(x.changes), x.lines.bytes > maxBytes
	x.mu.Unlock()
	var stored ufs.Info
	switch w, ok := ufs.As[ufs.Writer](store); {
	case !ok || x.unusable != nil:
		err = cmp.Or[error](x.unusable, errs.ReadOnly)
	case tooLarge:
		err = errTooLarge
	case lines.Len() > 0:
		data := encode(lines.Values())
		stored, err = w.Put(ctx, ufs.Draft{Path: x.name, ID: rand.Text()}, x.stored.Tag, bytes.NewReader(data), int64(len(data)))
	case x.stored.Tag != ufs.Absent:
		err = w.Remove(ctx, x.stored, false)
	}
	if err != nil {
		return err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.stored = stored
	maps.DeleteFunc(x.changes, func(p fsm.Path, l *manifest.Line) bool { return changes[p] == l })
	return nil
}

func encode(lines []*manifest.Line) []byte {
	var data bytes.Buffer // which takes every write
	w, _ := manifest.NewWriter(&data, nil)
	for _, l := range lines {
		_ = w.Add(l)
	}
	_ = w.Close()
	return data.Bytes()
}
