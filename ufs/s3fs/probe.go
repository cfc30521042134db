package s3fs

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

const (
	probeText = "Millrace tries out what this server can do. This object may be deleted.\n"
	probeSize = int64(len(probeText))
	wrongTag  = "00000000000000000000000000000000"
)

func probeContent(checksum checksum) content {
	return content{strings.NewReader(probeText), probeSize, checksum}
}

// Probe implements ufs.Writer.
func (s *Store) Probe(ctx context.Context) ([]string, error) {
	warnings, err := s.probe(ctx)
	return warnings, errs.Wrap(err, "try writing to", s.uri)
}

func (s *Store) probe(ctx context.Context) (warnings []string, err error) {
	if err := ufs.CheckChange(s.writable); err != nil {
		return nil, err
	}
	t := s.newTrial()
	if err := t.put(ctx, trailing); err != nil {
		return nil, err
	}
	if err := t.remove(ctx); err != nil {
		warnings = append(warnings, fmt.Sprintf("files cannot be removed or renamed, and objects named %s* stay behind: %v", ufs.TempPrefix, err))
	}
	var can [4]abilities
	for i, f := range []*finding{s.puts, s.uploads, s.copies, s.deletes} {
		if can[i], err = f.get(ctx); errors.Is(err, ufs.ErrUploadLost) {
			return nil, errs.E(errs.Unsupported, "", "", fmt.Errorf("multipart uploads do not work on this server: %w", err))
		} else if err != nil {
			return nil, err
		}
	}
	puts, uploads, copies, deletes := can[0], can[1], can[2], can[3]
	var lax []string
	note := func(safe bool, request string) {
		if !safe {
			lax = append(lax, request)
		}
	}
	note(puts.guards(), "PUT")
	note(uploads.guards(), "the completion of multipart uploads")
	note(copies.guardsCopies() || uploads.guardsCopies(), "copies")
	note(deletes.match == honored, "DELETE")
	if len(lax) > 0 {
		warnings = append(warnings, "the server does not honor conditions on "+strings.Join(lax, ", ")+
			": Millrace compares the version just before, but a change that somebody else makes in that moment can be lost")
	}
	if puts.checksum == unchecked || uploads.checksum == unchecked {
		warnings = append(warnings, "the server takes no CRC32C checksums: it may not notice that a body was damaged or cut off")
	}
	if s.abortAfter > 0 {
		if _, err := s.client.ListMultipartUploads(ctx, s.uploadsInput()); err != nil {
			warnings = append(warnings, "uploads that a lost host leaves behind cannot be found: "+hintSweep)
		}
	}
	return warnings, nil
}

// trial is a hidden object on which requests are tried out. Nobody else knows its name,
// so that requests without conditions do no harm.
type trial struct {
	store    *Store
	path     string
	tag      string
	checksum checksum // that it was sent with
}

func (s *Store) newTrial() *trial { return &trial{store: s, path: ufs.TempPrefix + rand.Text()} }

// onTrial returns the finding of a probe that needs an object.
func (s *Store) onTrial(probe func(*trial, context.Context) (abilities, error)) *finding {
	return newFinding(func(ctx context.Context) (abilities, error) {
		t := s.newTrial()
		if err := t.put(ctx, trailing); err != nil {
			return abilities{}, err
		}
		defer func() { _ = t.remove(ctx) }() // Sweep finds what is left
		return probe(t, ctx)
	})
}

// put makes the object, with this checksum or the next best one that the server understands.
func (t *trial) put(ctx context.Context, checksum checksum) error {
	send := func(conditions http.Header) error {
		return t.store.repeat(ctx, func() error {
			_, err := t.store.putObject(ctx, t.path, probeContent(checksum), nil, conditions)
			return err
		}, nil)
	}
	err := send(ignored.condition("", ufs.Absent)) // a bucket's policy may insist on it
	if isRefusal(err) {
		err = send(nil)
	}
	if err == nil {
		err = t.verify(ctx)
	}
	// A server that knows no trailers may mind the signature. To go without any checksum
	// takes a plainer answer than that.
	if verdict, _ := judge(err); checksum == trailing && isRefusal(err) || checksum == leading && verdict == refused {
		return t.put(ctx, checksum.lesser())
	}
	t.checksum = checksum
	return err
}

// verify learns the tag. It fails if the server took the frames of a checksum for content.
func (t *trial) verify(ctx context.Context) error {
	info, err := t.store.statObject(ctx, t.path)
	if err != nil {
		return err
	}
	t.tag = info.Tag
	if info.Size != probeSize {
		return errs.E(errs.Unsupported, "", "", errors.New("the server does not store an object as it was sent"))
	}
	return nil
}

func (t *trial) remove(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	return t.store.repeat(ctx, func() error { return t.store.deleteObject(ctx, t.path, nil) }, nil)
}

// judge tells from the outcome of a request whose condition does not hold what the
// server does with it.
func judge(err error) (support, error) {
	switch {
	case err == nil:
		return ignored, nil
	case errors.Is(err, errs.Stale):
		return honored, nil
	case errors.Is(err, errs.Unsupported), errors.Is(err, errs.Invalid):
		return refused, nil
	default:
		return ignored, err
	}
}

// conditions tries both conditions on a request that would replace the object.
func (t *trial) conditions(send func(conditions http.Header) error) (can abilities, err error) {
	if can.absent, err = judge(send(ignored.condition("", ufs.Absent))); err != nil {
		return can, err
	}
	can.match, err = t.match(send)
	return can, err
}

// match tries If-Match, with the right tag too: there are servers to which none matches.
func (t *trial) match(send func(conditions http.Header) error) (support, error) {
	found, err := judge(send(ignored.condition("", wrongTag)))
	if found != honored {
		return found, err
	}
	if err = send(ignored.condition("", t.tag)); errors.Is(err, errs.Stale) {
		return refused, nil
	}
	return honored, err
}

func (t *trial) puts(ctx context.Context) (abilities, error) {
	can, err := t.conditions(func(conditions http.Header) error {
		return t.replace(ctx, func() (written, error) {
			return t.store.putObject(ctx, t.path, probeContent(t.checksum), nil, conditions)
		})
	})
	can.checksum = t.checksum
	return can, err
}

// replace makes attempts of a request that writes the object, and keeps its new tag.
func (t *trial) replace(ctx context.Context, send func() (written, error)) error {
	return t.store.repeat(ctx, func() error {
		w, err := send()
		if err == nil {
			t.tag = version{etag: w.etag}.tag()
		}
		return err
	}, func() (bool, error) {
		before := t.tag
		err := t.verify(ctx)
		return t.tag != before, err
	})
}

func (t *trial) deletes(ctx context.Context) (can abilities, err error) {
	can.match, err = t.match(func(conditions http.Header) error {
		return t.store.repeat(ctx, func() error { return t.store.deleteObject(ctx, t.path, conditions) }, nil)
	})
	return can, err
}

func (t *trial) copies(ctx context.Context) (abilities, error) {
	source := t.store.newTrial()
	if err := source.put(ctx, t.checksum); err != nil {
		return abilities{}, err
	}
	defer func() { _ = source.remove(ctx) }() // Sweep finds what is left
	send := func(conditions http.Header) error {
		return t.replace(ctx, func() (written, error) { return t.store.copyObject(ctx, source.path, t.path, conditions) })
	}
	can, err := t.conditions(send)
	if err == nil {
		can.source, err = judge(send(ignored.condition(sourcePrefix, wrongTag)))
	}
	return can, err
}

func (t *trial) uploads(ctx context.Context) (abilities, error) {
	s := t.store
	// Some servers take a checksum of a part only if the whole upload has one.
	for ; t.checksum != unchecked; t.checksum = t.checksum.lesser() {
		err := t.upload(ctx, nil)
		if err == nil {
			err = t.verify(ctx)
		}
		if err == nil {
			break
		}
		if !isRefusal(err) && !errors.Is(err, ufs.ErrUploadLost) {
			return abilities{}, err
		}
	}
	can, err := t.conditions(func(conditions http.Header) error { return t.upload(ctx, conditions) })
	if err != nil {
		return can, err
	}
	can.checksum = t.checksum
	u, err := s.begin(ctx, ufs.Draft{Path: t.path}, nil)
	if err != nil {
		return can, err
	}
	defer s.discard(ctx, u)
	can.source, err = judge(s.repeat(ctx, func() error {
		from := ufs.Object{Path: t.path, Length: probeSize}
		_, err := s.uploadPartCopy(ctx, u, 1, from, block.Extent{Length: probeSize}, ignored.condition(sourcePrefix, wrongTag))
		return err
	}, nil))
	return can, err
}

// upload replaces the object by an upload of one part.
func (t *trial) upload(ctx context.Context, conditions http.Header) error {
	s := t.store
	u, err := s.begin(ctx, ufs.Draft{Path: t.path}, nil)
	if err != nil {
		return err
	}
	var receipt string
	err = s.repeat(ctx, func() (err error) {
		receipt, err = s.uploadPart(ctx, u, 1, probeContent(t.checksum))
		return err
	}, nil)
	if err == nil {
		err = t.replace(ctx, func() (written, error) { return s.completeUpload(ctx, u, []string{receipt}, probeSize, conditions) })
	}
	if err != nil {
		s.discard(ctx, u)
	}
	return err
}
