package edit

import (
	"context"
	"errors"
	"path"

	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/s3call"
	"millrace/ufs"
)

// Forward sends a request of an S3 client to the under-store of its path, and invalidates what it
// may have changed. It is errs.Unsupported, with nothing sent, unless that is S3.
func (e *Editor) Forward(ctx context.Context, r s3call.Request) (s3call.Reply, error) {
	if err := r.Check(); err != nil {
		return s3call.Reply{}, err
	}
	spec := r.Op.Spec()
	at, err := e.placeFor(spec, r.Path)
	if err == nil {
		err = e.checkName(ctx, r)
	}
	if err != nil {
		return s3call.Reply{}, err
	}
	reply, err := e.providerOf(at.Mount).forward(ctx, at, r)
	switch refused := err == nil && reply.Status/100 == 4 && reply.Code != "PreconditionFailed"; {
	case !spec.Changes, refused, errors.Is(err, errs.Unsupported):
	case r.Op == s3call.DeleteMarker:
		e.changed([]string{r.Path}, nil)
		e.changed(e.ns.Emptied(ctx, []string{r.Path}), nil)
	case r.Op == s3call.PutMarker:
		e.ns.Wrote([]string{r.Path}, nil)
		e.madeDir(r.Path)
	default: // a failed condition has met a version that is news, too
		e.Committed([]string{r.Path})
	}
	return reply, err
}

// placeFor returns the place of the path of a request.
func (e *Editor) placeFor(spec s3call.Spec, p string) (namespace.Place, error) {
	if spec.Writes {
		return e.writable(p)
	}
	at, bound := e.ns.PlaceOf(p)
	if err := namespace.CheckPath(p); err != nil || bound {
		return at, err
	}
	return at, errs.Errorf(errs.NotFound, "no under-store is bound at %s or above it", p)
}

// checkName refuses a request that would give a file and a directory one name, or show what another
// under-store hides.
func (e *Editor) checkName(ctx context.Context, r s3call.Request) error {
	switch spec := r.Op.Spec(); {
	case spec.Target == s3call.Tree:
		if nested := e.ns.MountBelow(r.Path, r.Query["prefix"]); nested != "" {
			return errs.Errorf(errs.Unsupported, "another under-store is bound at %s", nested).WithHint("list a prefix that does not lead there")
		}
	case spec.Target == s3call.Object && e.ns.HoldsMounts(r.Path), spec.Copies && e.ns.HoldsMounts(r.Source):
		return errs.IsDir
	case r.Op == s3call.PutMarker:
		return e.checkAbove(ctx, path.Join(r.Path, "entry"), true) // as for any entry of the directory
	case r.Op == s3call.CopyObject, r.Op == s3call.CreateUpload, r.Op == s3call.Complete:
		_, err := e.open(ctx, r.Path, false, false)
		return err
	}
	return nil
}

func (e ufsProvider) forward(ctx context.Context, at namespace.Place, r s3call.Request) (s3call.Reply, error) {
	store, release, err := e.stores.Use(ctx, at.Mount)
	if err != nil {
		return s3call.Reply{}, err
	}
	defer release()
	server, ok := ufs.As[ufs.Forwarder](store)
	if !ok {
		return s3call.Reply{}, errs.Errorf(errs.Unsupported, "%s is no S3 bucket", at.Mount.URI)
	}
	call := ufs.Forwarded{Request: r}
	call.Path = at.Path
	if r.Op == s3call.ListVersions {
		call.Latest = func(info ufs.Info) { e.ns.Saw(at.Mount, info) }
	}
	if r.Source != "" {
		from, err := e.placeFor(s3call.Spec{}, r.Source)
		if err != nil {
			return s3call.Reply{}, err
		}
		if e.ns.Covers(from) {
			return s3call.Reply{}, errWriteBack
		}
		source, releaseSource, err := e.stores.Use(ctx, from.Mount)
		if err != nil {
			return s3call.Reply{}, err
		}
		defer releaseSource()
		call.From, call.Source = source, from.Path
	}
	reply, err := server.Forward(ctx, call)
	return reply, fromStore(err)
}
