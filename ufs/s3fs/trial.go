package s3fs

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"strings"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
)

const (
	probeText = "Millrace tries out what this server can do. This object may be deleted. "
	probeSize = int64(len(probeText)) + 8
	wrongTag  = "00000000000000000000000000000000"
)

// probeContent differs each time, so that a request that was made changes the ETag.
func probeContent(checksum checksum) content {
	return content{strings.NewReader(probeText + rand.Text()), probeSize, checksum}
}

// trial is a hidden object on which requests are tried out. Nobody else knows its name,
// so that requests without conditions do no harm.
type trial struct {
	bucket    *bucket
	key       string
	tag       string   // ufs.Absent while there is no object
	checksum  checksum // that it is sent with
	encrypted bool
	vendor    vendor
}

func (b *bucket) newTrial(checksum checksum) *trial {
	return &trial{bucket: b, key: b.Key(ufs.TempPrefix + rand.Text()), checksum: checksum}
}

// onTrial returns a lazy probe that needs a trial object.
func (b *bucket) onTrial(probe func(*trial, context.Context) (abilities, error)) *lazyProbe {
	return newLazyProbe(func(ctx context.Context) (abilities, error) {
		t := b.newTrial(trailing)
		if err := t.create(ctx); err != nil {
			return abilities{}, err
		}
		defer t.discard(ctx)
		can, err := probe(t, ctx)
		can.checksum, can.encrypts, can.vendor = t.checksum, t.encrypted, t.vendor
		return can, err
	})
}

// create makes the object, with the best checksum that the server understands.
func (t *trial) create(ctx context.Context) error {
	err := t.put(ctx, headerOf("", objstore.Ignored.Condition(ufs.Absent))) // a bucket's policy may insist on it
	if isRefusal(err) {
		err = t.put(ctx, nil)
	}
	if err == nil {
		err = t.verify(ctx)
	}
	// A server that knows no trailers may reject the signature. To go without any checksum
	// takes a plainer answer than that.
	if verdict, _ := supportOf(err); t.checksum.framed() && isRefusal(err) || t.checksum == leading && verdict == objstore.Refused {
		t.checksum = t.checksum.lesser()
		return t.create(ctx)
	}
	return err
}

// createSource makes the object to be copied, of parts if it can: there are servers that know the
// ETag of a source unless it was made so.
func (t *trial) createSource(ctx context.Context) error {
	ofPut := t.checksum
	t.checksum = unchecked
	if err := t.upload(ctx, nil); err == nil || !isRefusal(err) && !errors.Is(err, ufs.ErrUploadLost) {
		return err
	}
	t.checksum = ofPut
	return t.create(ctx)
}

// inspect learns the tag, and reports whether the object is as it was sent: a server may take
// the frames of a checksum, or their header, for the object's.
func (t *trial) inspect(ctx context.Context) (intact bool, err error) {
	info, err := t.bucket.Head(ctx, t.key, objstore.HeadOptions{})
	if err != nil {
		return false, err
	}
	t.tag, t.encrypted, t.vendor = info.Tag(), info.Header.Get(objstore.SSEHeader) != "", vendorOf(info.Header)
	return info.Size == probeSize && !strings.Contains(info.Header.Get(encodingHeader), chunkedEncoding), nil
}

// verify fails unless the object is as it was sent.
func (t *trial) verify(ctx context.Context) error {
	intact, err := t.inspect(ctx)
	if err == nil && !intact {
		return errs.E(errs.Unsupported, "", "", errors.New("the server does not store an object as it was sent"))
	}
	return err
}

func (t *trial) remove(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), objstore.CleanupTimeout)
	defer cancel()
	t.tag = ufs.Absent
	return t.bucket.repeat(ctx, func() error { return t.bucket.deleteObject(ctx, t.key, nil) }, nil)
}

// discard removes the object if there is one. Sweep finds what is left.
func (t *trial) discard(ctx context.Context) {
	if t.tag != ufs.Absent {
		_ = t.remove(ctx)
	}
}

// abort ends an upload, also when ctx has ended. Sweep finds what is left.
func (t *trial) abort(ctx context.Context, u objstore.Upload) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), objstore.CleanupTimeout)
	defer cancel()
	_ = t.bucket.Abort(ctx, u)
}

// replace makes attempts of a request that writes the object, and keeps its new tag.
func (t *trial) replace(ctx context.Context, send func() (objstore.Written, error)) error {
	err := t.bucket.repeat(ctx, func() error {
		w, err := send()
		if tag, strong := objstore.StrongTag(w.ETag); strong {
			t.tag = tag
		} else if err == nil {
			return t.confirm(ctx)
		}
		return err
	}, func() (bool, error) {
		before := t.tag
		if _, err := t.inspect(ctx); !objstore.IsNoFile(err) && !errors.Is(err, errs.Permission) {
			return t.tag != before, err
		}
		return false, nil
	})
	if errors.Is(err, ufs.ErrOvertaken) { // by nobody
		return errs.Stale
	}
	return err
}

// confirm learns the tag after an answer without a strong ETag.
func (t *trial) confirm(ctx context.Context) error {
	before := t.tag
	_, err := t.inspect(ctx)
	if objstore.IsNoFile(err) || err == nil && t.tag == before && !strings.HasPrefix(t.tag, ufskind.WeakTag) {
		return objstore.ErrNoResult
	}
	return err
}

// put replaces the object by a PUT.
func (t *trial) put(ctx context.Context, conditions http.Header) error {
	return t.replace(ctx, func() (objstore.Written, error) {
		return t.bucket.putObject(ctx, t.key, probeContent(t.checksum), t.bucket.Policy, conditions)
	})
}

// upload replaces the object by an upload of one part.
func (t *trial) upload(ctx context.Context, conditions http.Header) error {
	return t.uploadBy(ctx, conditions, func(u objstore.Upload) (string, error) { return t.sendPart(ctx, u) })
}

func (t *trial) sendPart(ctx context.Context, u objstore.Upload) (string, error) {
	return t.bucket.sendPart(ctx, u, 1, probeContent(t.checksum))
}

// uploadBy is upload with the part whose receipt fill returns.
func (t *trial) uploadBy(ctx context.Context, conditions http.Header, fill func(objstore.Upload) (string, error)) error {
	b := t.bucket
	u, err := b.begin(ctx, t.key, b.Policy)
	if err != nil {
		return err
	}
	receipt, err := fill(u)
	if err == nil {
		err = t.replace(ctx, func() (objstore.Written, error) {
			return b.completeUpload(ctx, u, []string{receipt}, probeSize, conditions)
		})
	}
	if err != nil {
		t.abort(ctx, u)
	}
	return err
}

// copyPart copies the object into the first part of u.
func (t *trial) copyPart(ctx context.Context, u objstore.Upload, conditions http.Header) error {
	return t.bucket.repeat(ctx, func() error {
		_, err := t.bucket.uploadPartCopy(ctx, u, 1, objstore.Object{Key: t.key, Size: probeSize}, block.Extent{Length: probeSize}, conditions)
		return err
	}, nil)
}
