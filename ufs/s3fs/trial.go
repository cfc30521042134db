package s3fs

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"strings"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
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
	store     *Store
	path      string
	tag       string   // ufs.Absent while there is no object
	checksum  checksum // that it is sent with
	encrypted bool
	vendor    vendor
}

func (s *Store) newTrial(checksum checksum) *trial {
	return &trial{store: s, path: ufs.TempPrefix + rand.Text(), checksum: checksum}
}

// onTrial returns a lazy probe that needs a trial object.
func (s *Store) onTrial(probe func(*trial, context.Context) (abilities, error)) *lazyProbe {
	return newLazyProbe(func(ctx context.Context) (abilities, error) {
		t := s.newTrial(trailing)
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
	err := t.put(ctx, ignored.condition("", ufs.Absent)) // a bucket's policy may insist on it
	if isRefusal(err) {
		err = t.put(ctx, nil)
	}
	if err == nil {
		err = t.verify(ctx)
	}
	// A server that knows no trailers may reject the signature. To go without any checksum
	// takes a plainer answer than that.
	if verdict, _ := supportOf(err); t.checksum.framed() && isRefusal(err) || t.checksum == leading && verdict == refused {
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
	info, headers, err := t.store.describe(ctx, t.path)
	if err != nil {
		return false, err
	}
	t.tag, t.encrypted, t.vendor = info.Tag, headers.Get(sseHeader) != "", vendorOf(headers)
	return info.Size == probeSize && !strings.Contains(headers.Get(encodingHeader), chunkedEncoding), nil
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
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	t.tag = ufs.Absent
	return t.store.repeat(ctx, func() error { return t.store.deleteObject(ctx, t.path, nil) }, nil)
}

// discard removes the object if there is one. Sweep finds what is left.
func (t *trial) discard(ctx context.Context) {
	if t.tag != ufs.Absent {
		_ = t.remove(ctx)
	}
}

// replace makes attempts of a request that writes the object, and keeps its new tag.
func (t *trial) replace(ctx context.Context, send func() (written, error)) error {
	err := t.store.repeat(ctx, func() error {
		w, err := send()
		if tag, strong := strongTag(w.etag); strong {
			t.tag = tag
		} else if err == nil {
			return t.confirm(ctx)
		}
		return err
	}, func() (bool, error) {
		before := t.tag
		if _, err := t.inspect(ctx); !isNoFile(err) && !errors.Is(err, errs.Permission) {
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
	if isNoFile(err) || err == nil && t.tag == before && !strings.HasPrefix(t.tag, tagTime) {
		return errNoResult
	}
	return err
}

// put replaces the object by a PUT.
func (t *trial) put(ctx context.Context, conditions http.Header) error {
	return t.replace(ctx, func() (written, error) {
		return t.store.putObject(ctx, t.path, probeContent(t.checksum), t.store.policy, conditions)
	})
}

// upload replaces the object by an upload of one part.
func (t *trial) upload(ctx context.Context, conditions http.Header) error {
	return t.uploadBy(ctx, conditions, func(u ufs.Upload) (string, error) { return t.sendPart(ctx, u) })
}

func (t *trial) sendPart(ctx context.Context, u ufs.Upload) (string, error) {
	return t.store.sendPart(ctx, u, 1, probeContent(t.checksum))
}

// uploadBy is upload with the part whose receipt fill returns.
func (t *trial) uploadBy(ctx context.Context, conditions http.Header, fill func(ufs.Upload) (string, error)) error {
	s := t.store
	u, err := s.begin(ctx, ufs.Draft{Path: t.path}, s.policy)
	if err != nil {
		return err
	}
	receipt, err := fill(u)
	if err == nil {
		err = t.replace(ctx, func() (written, error) { return s.completeUpload(ctx, u, []string{receipt}, probeSize, conditions) })
	}
	if err != nil {
		s.discard(ctx, u)
	}
	return err
}

// copyPart copies the object into the first part of u.
func (t *trial) copyPart(ctx context.Context, u ufs.Upload, conditions http.Header) error {
	return t.store.repeat(ctx, func() error {
		_, err := t.store.uploadPartCopy(ctx, u, 1, ufs.Object{Path: t.path, Length: probeSize}, block.Extent{Length: probeSize}, conditions)
		return err
	}, nil)
}
