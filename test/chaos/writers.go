package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/bench/rig"
	"millrace/client"
	"millrace/internal/testenv"
	"millrace/test/trial"
)

const (
	// written is the under-store mount that writers write to, and its prefix in the bucket.
	written = "/written"
	// draftsSize is what each worker has for drafts, beside cacheSize.
	draftsSize = 20 << 20
	// largeWrite is enough for an upload in parts.
	largeWrite = 16 << 20
)

// writer changes files of its own, one at a time, and knows what the bucket may have of
// each. A change that failed may have been done or may yet be, so its files are left
// alone afterwards.
type writer struct {
	name string
	way  way
	s3   *testenv.S3Process // for what other programs write
	// files has the versions that each path may have: one, unless a change failed.
	files map[string][]version
	// renames are those that failed: the bytes must be under one of the two names.
	renames   []rename
	spare     string // an earlier file, which a rename may replace; empty: none
	path      string // that is being worked on; empty: the next change makes a new file
	data      []byte // of that file
	confirmed int
	failed    int
}

type rename struct {
	from, to string
	of       version
}

// version is the hash of a file's bytes. The zero value stands for no file.
type version [sha256.Size]byte

// change does one thing at random, and returns the paths that it concerned.
func (r *writer) change(ctx context.Context, rng *rand.Rand, large bool) (paths []string, err error) {
	fresh := fmt.Sprintf("%s/%s-%d", written, r.name, r.confirmed+r.failed)
	piece := make([]byte, 1+rng.IntN(600<<10))
	if large {
		piece = make([]byte, largeWrite+len(piece))
	}
	rig.NewContent(fresh, int64(len(piece))).ReadAt(piece, 0)
	after := map[string]version{}
	switch choice := rng.IntN(8); {
	case r.path == "" || choice == 0:
		r.spare = cmp.Or(r.path, r.spare)
		r.path = r.prepare(ctx, rng, fresh)
		fallthrough
	case choice <= 2 || len(r.data)+len(piece) > 2*largeWrite:
		r.data, err = piece, r.way.write(ctx, r.path, piece, 0, false)
	case choice <= 5:
		off := min(rng.IntN(2*len(r.data)), len(r.data)) // half of them append
		r.data = slices.Concat(r.data[:off], piece, r.data[min(off+len(piece), len(r.data)):])
		err = r.way.write(ctx, r.path, piece, int64(off), true)
	case choice == 6:
		to := r.spare
		if to == "" || rng.IntN(2) == 0 {
			to = r.prepare(ctx, rng, fresh)
		}
		if err = r.way.rename(ctx, r.path, to); err != nil {
			r.renames = append(r.renames, rename{r.path, to, sha256.Sum256(r.data)})
		}
		after[r.path] = version{}
		r.path, r.spare = to, ""
	default:
		after[r.path], err = version{}, r.way.remove(ctx, r.path)
		r.path = ""
	}
	if r.path != "" {
		after[r.path] = sha256.Sum256(r.data)
	}
	for path, v := range after {
		if err == nil {
			r.files[path] = nil
		}
		r.files[path], paths = append(r.files[path], v), append(paths, path)
	}
	if err != nil {
		r.path = ""
		r.failed++
		return nil, err
	}
	r.confirmed++
	return paths, nil
}

// prepare returns a new path, at which half of the time another program has just stored an
// object. That has no draft ID, by which the cluster could tell it from its own.
func (r *writer) prepare(ctx context.Context, rng *rand.Rand, path string) string {
	r.files[path] = []version{{}}
	if rng.IntN(2) == 0 {
		if _, err := r.s3.PutObject(ctx, bucket, path[1:], strings.NewReader(path)); err == nil {
			r.files[path] = nil
		}
		r.files[path] = append(r.files[path], sha256.Sum256([]byte(path)))
	}
	return path
}

// write has a writer change its files until ctx ends. What was confirmed is looked up in
// the bucket at once.
func (w *world) write(ctx context.Context, r *writer, rng *rand.Rand) error {
	for trial.Sleep(ctx, trial.Between(rng, 20*time.Millisecond, 400*time.Millisecond)) {
		began, outages := time.Now(), w.outages.Load()
		paths, err := r.change(ctx, rng, rng.IntN(25) == 0)
		if ctx.Err() != nil {
			break
		}
		if outages%2 == 1 || w.outages.Load() != outages {
			w.tally.inOutage.Add(1)
			if err == nil {
				w.tally.outlasted.Add(1)
			}
		}
		if err != nil {
			w.log.Say("%s, after %v: %v", r.name, time.Since(began).Round(time.Millisecond), err)
		}
		if err := w.compare(context.WithoutCancel(ctx), r, paths); err != nil {
			return err
		}
	}
	return nil //nolint:nilerr // it was told to stop
}

// stored reads an object by a plain client, past all faults.
func (w *world) stored(ctx context.Context, path string) (version, error) {
	out, err := w.s3.Client().GetObject(ctx, &s3.GetObjectInput{Bucket: new(bucket), Key: new(strings.TrimPrefix(path, "/"))})
	if _, missing := errors.AsType[*types.NoSuchKey](err); missing {
		return version{}, nil
	} else if err != nil {
		return version{}, err
	}
	defer out.Body.Close()
	return hashOf(out.Body)
}

func hashOf(r io.Reader) (version, error) {
	hash := sha256.New()
	_, err := io.Copy(hash, r)
	return version(hash.Sum(nil)), err
}

// compare checks that the bucket has one of the versions that each path may have.
func (w *world) compare(ctx context.Context, r *writer, paths []string) error {
	for _, path := range paths {
		got, err := w.stored(ctx, path)
		if err != nil {
			return fmt.Errorf("read %s from the bucket: %w", path, err)
		}
		if !slices.Contains(r.files[path], got) {
			return fmt.Errorf("%w: the bucket has %.4x at %s, want one of %.4x (zeros: no object)", errWrong, got, path, r.files[path])
		}
	}
	return nil
}

// checkWriters checks all writers. First it restarts the workers, as an operator would:
// one whose disk has failed takes no drafts until then.
func (w *world) checkWriters(ctx context.Context) error {
	for _, p := range w.cluster.Workers() {
		if err := errors.Join(p.Terminate(settle), w.begin(ctx, p)); err != nil {
			return err
		}
	}
	for _, r := range w.writers {
		if err := w.checkWriter(ctx, r); err != nil {
			return fmt.Errorf("writer %s: %w", r.name, err)
		}
	}
	return nil
}

// checkWriter checks, when all is well again, that a writer can write, and that bucket
// and cluster have everything that was confirmed to it.
func (w *world) checkWriter(ctx context.Context, r *writer) error {
	ctx, cancel := context.WithTimeout(ctx, settle+time.Duration(len(r.files))*time.Second)
	defer cancel()
	if r.confirmed < r.failed {
		return fmt.Errorf("%d changes failed, and only %d were confirmed", r.failed, r.confirmed)
	}
	rng := rand.New(rand.NewPCG(0, 0))
	for range 8 { // small ones: a draft that lost its writer keeps its room for minutes
		if _, err := r.change(ctx, rng, false); err != nil {
			return err
		}
	}
	for path, versions := range r.files {
		if err := w.compare(ctx, r, []string{path}); err != nil {
			return err
		}
		if len(versions) == 1 {
			if got, err := w.served(ctx, path); err != nil || got != versions[0] {
				return errors.Join(fmt.Errorf("the cluster serves %.4x at %s, want %.4x", got, path, versions[0]), err)
			}
		}
	}
	for _, failed := range r.renames {
		from, fromErr := w.stored(ctx, failed.from)
		to, toErr := w.stored(ctx, failed.to)
		if from != failed.of && to != failed.of {
			return errors.Join(fmt.Errorf("a failed rename left its bytes neither at %s nor at %s", failed.from, failed.to), fromErr, toErr)
		}
	}
	w.log.Say("%s: the bucket has all %d confirmed changes; %d failed and left whole files", r.name, r.confirmed, r.failed)
	return nil
}

// served reads a file through the cluster.
func (w *world) served(ctx context.Context, path string) (version, error) {
	f, err := w.client.Open(ctx, path)
	if errors.Is(err, client.ErrNotFound) {
		return version{}, nil
	} else if err != nil {
		return version{}, err
	}
	defer f.Close()
	return hashOf(io.NewSectionReader(f, 0, f.Size()))
}
