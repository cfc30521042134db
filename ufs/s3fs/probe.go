package s3fs

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
)

// Probe implements objstore.Prober.
func (b *bucket) Probe(ctx context.Context) (warnings []string, err error) {
	t := b.newTrial(trailing)
	if err := t.create(ctx); err != nil {
		return nil, err
	}
	var can [len(b.probes)]abilities
	var all errgroup.Group
	for i, f := range b.probes {
		all.Go(func() (err error) {
			can[i], err = f.get(ctx)
			return err
		})
	}
	err = all.Wait()
	if err := t.remove(ctx); err != nil {
		warnings = append(warnings, objstore.CannotRemove(err))
	}
	if errors.Is(err, ufs.ErrUploadLost) {
		return nil, errs.E(errs.Unsupported, "", "", fmt.Errorf("multipart uploads do not work on this server: %w", err))
	} else if err != nil {
		return nil, err
	}
	warnings = append(warnings, shortcomings(can[0], can[1], can[2], can[3])...)
	if b.AbortAfter > 0 {
		if _, err := b.client.ListMultipartUploads(ctx, b.uploadsInput()); err != nil || !b.abortAll && !can[1].marks {
			warnings = append(warnings, "uploads that a lost host leaves behind cannot be found: "+hintSweep)
		}
	}
	return warnings, nil
}

// shortcomings says what a server lacks, and what is done in its place.
func shortcomings(puts, uploads, copies, deletes abilities) (warnings []string) {
	var lax []string
	note := func(safe bool, request string) {
		if !safe {
			lax = append(lax, request)
		}
	}
	note(puts.Guards(), "PUT")
	note(!puts.Guards() || !puts.Revives && !uploads.Revives, "a PUT or an upload over a removed object")
	note(uploads.Guards(), "the completion of multipart uploads")
	note(copies.GuardsCopies() || uploads.GuardsPartCopies(), "copies")
	note(deletes.Match == objstore.Honored, "DELETE")
	if len(lax) > 0 {
		warnings = append(warnings, "the server does not honor conditions on "+strings.Join(lax, ", ")+
			": Millrace compares the version just before, but a change that somebody else makes in that moment can be lost")
	}
	if puts.checksum == unchecked || uploads.checksum == unchecked {
		warnings = append(warnings, "the server takes no CRC32C checksums: it may not notice that a body was damaged or cut off")
	}
	if uploads.NoPartCopy {
		warnings = append(warnings, "the server has no UploadPartCopy: a file that is appended to or changed is uploaded again as a whole")
	}
	return warnings
}

// supportOf tells from the result of a request with a false condition how the server treats
// that condition.
func supportOf(err error) (objstore.Support, error) {
	switch {
	case err == nil:
		return objstore.Ignored, nil
	case objstore.IsConflict(err):
		return objstore.Honored, nil
	case errors.Is(err, errs.Unsupported), errors.Is(err, errs.Invalid):
		return objstore.Refused, nil
	default:
		return objstore.Ignored, err
	}
}

// tryCondition sends a request with a condition that does not hold, and if that is honored,
// with one that does: there are servers to which nothing matches.
func tryCondition(wrong, right func() error) (objstore.Support, error) {
	found, err := supportOf(wrong())
	if found != objstore.Honored {
		return found, err
	}
	if found, err = supportOf(right()); found != objstore.Ignored {
		return objstore.Refused, nil
	}
	return objstore.Honored, err
}

// match tries If-Match, whose header begins with prefix, on the object.
func (t *trial) match(prefix string, send func(conditions http.Header) error) (objstore.Support, error) {
	return tryCondition(
		func() error { return send(headerOf(prefix, objstore.Ignored.Condition(wrongTag))) },
		func() error { return send(headerOf(prefix, objstore.Ignored.Condition(t.tag))) })
}

// conditions tries both conditions of a request that writes an object: on this one and, at the
// same time, on ones that do not exist.
func (t *trial) conditions(ctx context.Context, send func(*trial, context.Context, http.Header) error) (can abilities, err error) {
	var others sync.WaitGroup
	defer others.Wait()
	onMissing := func(conditions http.Header) (result func() error) {
		missing := t.bucket.newTrial(t.checksum)
		result = sync.OnceValue(func() error { return send(missing, ctx, conditions) })
		others.Go(func() {
			_ = result() // the caller reads it, if it matters
			missing.discard(ctx)
		})
		return result
	}
	absent := headerOf("", objstore.Ignored.Condition(ufs.Absent))
	revived, created := onMissing(headerOf("", objstore.Ignored.Condition(wrongTag))), onMissing(absent)
	if can.Match, err = t.match("", func(h http.Header) error { return send(t, ctx, h) }); err != nil {
		return can, err
	}
	if can.Match == objstore.Honored {
		found, err := supportOf(revived())
		if err != nil {
			return can, err
		}
		can.Revives = found != objstore.Honored
	}
	can.Absent, err = tryCondition(func() error { return send(t, ctx, absent) }, created)
	return can, err
}

func (t *trial) puts(ctx context.Context) (abilities, error) { return t.conditions(ctx, (*trial).put) }

func (t *trial) deletes(ctx context.Context) (can abilities, err error) {
	can.Match, err = t.match("", func(conditions http.Header) error {
		err := t.bucket.repeat(ctx, func() error { return t.bucket.deleteObject(ctx, t.key, conditions) }, nil)
		if errors.Is(err, errs.NotFound) { // by an attempt whose answer was lost
			return nil
		}
		return err
	})
	return can, err
}

func (t *trial) copies(ctx context.Context) (abilities, error) {
	source := t.bucket.newTrial(t.checksum)
	defer source.discard(ctx)
	if err := source.createSource(ctx); err != nil {
		return abilities{}, err
	}
	send := func(to *trial, ctx context.Context, conditions http.Header) error {
		return to.replace(ctx, func() (objstore.Written, error) {
			return t.bucket.copyObject(ctx, source.key, to.key, t.bucket.Policy, conditions)
		})
	}
	can, err := t.conditions(ctx, send)
	if err == nil {
		can.Source, err = source.match(sourcePrefix, func(h http.Header) error { return send(t, ctx, h) })
	}
	return can, err
}

func (t *trial) uploads(ctx context.Context) (abilities, error) {
	// Some servers take a checksum of a part only if the whole upload has one.
	for ; t.checksum != unchecked; t.checksum = t.checksum.lesser() {
		if ok, err := t.works(ctx, t.upload(ctx, nil)); err != nil {
			return abilities{}, err
		} else if ok {
			break
		}
	}
	// The rest has objects of its own and runs at once, since a writer's first part waits for it.
	var (
		can               abilities
		source            objstore.Support
		noPartCopy, marks bool
		all               errgroup.Group
	)
	copied, marked := t.bucket.newTrial(t.checksum), t.bucket.newTrial(t.checksum)
	all.Go(func() (err error) {
		can, err = t.conditions(ctx, (*trial).upload)
		return err
	})
	all.Go(func() (err error) {
		defer copied.discard(ctx)
		source, noPartCopy, err = copied.partCopies(ctx)
		return err
	})
	if t.bucket.AbortAfter > 0 {
		all.Go(func() (err error) {
			defer marked.discard(ctx)
			marks, err = marked.works(ctx, marked.markedUpload(ctx))
			return err
		})
	}
	err := all.Wait()
	can.Source, can.NoPartCopy, can.marks = source, noPartCopy, marks
	return can, err
}

// works reports whether an upload that ended with err has made the object as it was sent. It
// fails if the server is unhealthy.
func (t *trial) works(ctx context.Context, err error) (bool, error) {
	if err == nil {
		err = t.verify(ctx)
	}
	if isRefusal(err) || errors.Is(err, ufs.ErrUploadLost) {
		return false, nil
	}
	return err == nil, err
}

// partCopies makes the object, and tries UploadPartCopy and the condition on its source.
func (t *trial) partCopies(ctx context.Context) (source objstore.Support, missing bool, err error) {
	if err := t.createSource(ctx); err != nil {
		return objstore.Ignored, false, err
	}
	u, err := t.bucket.begin(ctx, t.key, t.bucket.Policy)
	if err != nil {
		return objstore.Ignored, false, err
	}
	defer t.abort(ctx, u)
	if err := t.copyPart(ctx, u, nil); isRefusal(err) || errors.Is(err, objstore.ErrNoResult) {
		return objstore.Refused, true, nil
	} else if err != nil {
		return objstore.Ignored, false, err
	}
	source, err = t.match(sourcePrefix, func(h http.Header) error { return t.copyPart(ctx, u, h) })
	return source, false, err
}

// markedUpload fails unless Sweep would know the upload by its mark. There are servers that
// want all parts to be in the object.
func (t *trial) markedUpload(ctx context.Context) error {
	return t.uploadBy(ctx, nil, func(u objstore.Upload) (string, error) {
		if err := t.bucket.mark(ctx, u, t.checksum); err != nil {
			return "", err
		}
		if _, marked, err := t.bucket.lastPart(ctx, u); err != nil {
			return "", err
		} else if !marked {
			return "", errs.Unsupported
		}
		return t.sendPart(ctx, u)
	})
}
