package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/client"
	"millrace/test/trial"
	"millrace/ufs"
)

const (
	// back is the under-store mount with write=back and three copies, and its prefix in the bucket.
	back = "/back"
	// flushTimeout is how long a writer waits for a flush while things go wrong.
	flushTimeout = 10 * time.Second
)

// addBackWriter makes a writer and its directory. With inherits, another program has made that,
// and the writer's first files. Without, a trainer works beside it.
func (w *world) addBackWriter(ctx context.Context, name string, by backWay, mounted, inherits bool) error {
	r := &backWriter{dirs: by, markers: &w.markers, nativeWriter: &nativeWriter{
		name: name, dir: back + "/" + name, large: largeWrite, way: by, inSteps: mounted, read: w.readBack, files: map[string][]byte{},
	}}
	w.backWriters = append(w.backWriters, r)
	if !inherits {
		job := &trainer{dir: r.dir + "-training", way: by}
		w.trainers = append(w.trainers, job)
		return errors.Join(by.mkdir(ctx, r.dir), by.mkdir(ctx, job.dir))
	}
	rng := rand.New(rand.NewPCG(0, 0))
	for i := range nativeFiles / 2 {
		path := fmt.Sprint(r.dir, "/inherited-", i)
		r.files[path] = r.piece(rng, 1, 1<<20)
		if _, err := w.s3.PutObject(ctx, bucket, path[1:], bytes.NewReader(r.files[path])); err != nil {
			return err
		}
	}
	_, err := w.admin.Stat(ctx, r.dir, client.StatOptions{Fresh: true})
	return err
}

// writeBack has a writer change its files and checkpoints until ctx ends.
func (w *world) writeBack(ctx context.Context, r *backWriter, rng *rand.Rand) error {
	whole := context.WithoutCancel(ctx) // what is begun is checked
	for trial.Sleep(ctx, trial.Between(rng, 20*time.Millisecond, 400*time.Millisecond)) {
		began, outages := time.Now(), w.outages.Load()
		var err error
		switch choice := rng.IntN(100); {
		case choice < 3:
			err = w.tryFlush(whole, r)
		case choice < 20:
			err = r.changeCheckpoint(whole, rng)
		case choice < 30:
			if path, fresh := r.pick(rng); path != fresh {
				err = r.check(whole, path)
			}
		default:
			if err = r.change(whole, rng, choice == 30); err == nil && outages%2 == 1 && w.outages.Load() == outages {
				w.log.Count("write=back confirms a change while S3 is away")
			}
		}
		if errors.Is(err, errFailed) {
			w.log.Say("%s, after %v: %v", r.name, time.Since(began).Round(time.Millisecond), err)
			continue
		}
		if _, early := w.markers.result(); err != nil || early != nil {
			return fmt.Errorf("writer %s: %w", r.name, errors.Join(err, early))
		}
	}
	return nil
}

// readBack is readNative for a file that may be in the bucket alone, so that it waits for S3.
func (w *world) readBack(ctx context.Context, path string) ([]byte, error) {
	for {
		trouble := w.s3Store.trouble.Load()
		data, err := w.readNative(ctx, path)
		if err == nil || trouble%2 == 0 && w.s3Store.trouble.Load() == trouble || !trial.Sleep(ctx, time.Second) {
			return data, err
		}
	}
}

// tryFlush compares the bucket with what was confirmed to a writer, if a flush ends in time.
func (w *world) tryFlush(ctx context.Context, r *backWriter) error {
	soon, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	err := w.admin.Flush(soon, r.dir, client.FlushOptions{})
	if _, refused := errors.AsType[*client.FlushError](err); refused {
		return err
	} else if err != nil {
		return fmt.Errorf("%w: %w", errFailed, err)
	}
	w.log.Count("the bucket is compared after a flush")
	objects, err := w.objectsIn(ctx, r.dir)
	if err != nil {
		return err
	}
	return r.compare(objects)
}

// objectsIn reads the objects below a directory by a plain client, past all faults.
func (w *world) objectsIn(ctx context.Context, dir string) (map[string]version, error) {
	all := map[string]version{}
	pages := s3.NewListObjectsV2Paginator(w.s3.Client(), &s3.ListObjectsV2Input{Bucket: new(bucket), Prefix: new(dir[1:] + "/")})
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return nil, err
		}
		for _, o := range page.Contents {
			if all["/"+*o.Key], err = w.stored(ctx, *o.Key); err != nil {
				return nil, err
			}
		}
	}
	return all, nil
}

func (w *world) hasObject(ctx context.Context, path string) (bool, error) {
	_, err := w.s3.Client().HeadObject(ctx, &s3.HeadObjectInput{Bucket: new(bucket), Key: new(path[1:])})
	if _, missing := errors.AsType[*types.NotFound](err); missing {
		return false, nil
	}
	return err == nil, err
}

func versionOf(data []byte) version { return sha256.Sum256(data) }

// checkBack checks, when all is well again, that the writers can write, and that after a flush
// bucket and cluster have exactly what was confirmed to them.
func (w *world) checkBack(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(2+len(w.backWriters))*settle)
	defer cancel()
	rng := rand.New(rand.NewPCG(0, 0))
	for _, r := range w.backWriters {
		if r.confirmed < r.failed {
			return fmt.Errorf("writer %s: %d changes failed, and only %d were confirmed", r.name, r.failed, r.confirmed)
		}
		for range 4 {
			if err := errors.Join(r.change(ctx, rng, false), r.changeCheckpoint(ctx, rng)); err != nil {
				return fmt.Errorf("writer %s: %w", r.name, err)
			}
		}
	}
	if err := w.flushAll(ctx); err != nil {
		return err
	}
	for _, r := range w.backWriters {
		if err := w.checkBackWriter(ctx, r); err != nil {
			return fmt.Errorf("writer %s: %w", r.name, err)
		}
		w.log.Say("%s: the bucket has all %d confirmed changes, and nothing else; %d failed", r.name, r.confirmed, r.failed)
	}
	checked, err := w.markers.result()
	if err == nil {
		w.log.Say("%d markers reached the bucket, each after its files", checked)
	}
	return err
}

// flushAll leaves nothing pending and nothing cached. There must be no conflict.
func (w *world) flushAll(ctx context.Context) error {
	soon, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	began := time.Now()
	err := w.admin.Flush(soon, back, client.FlushOptions{})
	for change, listErr := range w.admin.Pending(ctx, back) {
		err = errors.Join(err, listErr, fmt.Errorf("pending after the flush: %+v", change))
	}
	if err != nil {
		return err
	}
	w.log.Say("after %v, nothing is pending", time.Since(began).Round(time.Millisecond))
	if saved, err := w.objectsIn(ctx, back+"/"+ufs.ConflictsDir); err != nil || len(saved) > 0 {
		return errors.Join(fmt.Errorf("the bucket has %d objects in %s", len(saved), ufs.ConflictsDir), err)
	}
	_, err = w.admin.Free(ctx, back)
	return err
}

// checkBackWriter compares the bucket with what was confirmed, and all that the cluster shows with
// the bucket.
func (w *world) checkBackWriter(ctx context.Context, r *backWriter) error {
	objects, err := w.objectsIn(ctx, r.dir)
	if err == nil {
		err = r.compare(objects)
	}
	if err != nil {
		return err
	}
	for e, err := range w.client.List(ctx, r.dir, client.ListOptions{Recursive: true}) {
		if err != nil {
			return err
		} else if e.Dir {
			continue
		}
		if got, err := w.served(ctx, e.Path); err != nil || got != objects[e.Path] {
			return errors.Join(fmt.Errorf("the cluster serves %.4x at %s, and the bucket has %.4x", got, e.Path, objects[e.Path]), err)
		}
		delete(objects, e.Path)
	}
	for path := range objects {
		if !strings.HasSuffix(path, "/") {
			return fmt.Errorf("the bucket has %s, and the cluster does not list it", path)
		}
	}
	return nil
}
