package authz

import (
	"cmp"
	"net/http"
	"path"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/internal/s3call"
)

// writes authorizes a change of the file that a request names.
func writes(c *Caller, r any) error {
	return c.Rights.Authorize(access.Change{Path: string(r.(aboutPath).GetPath())})
}

func edits(c *Caller, request any) error {
	r := request.(*api.EditRequest)
	change := access.Change{Path: string(r.GetPath()), To: string(r.GetTo())}
	if r.GetOp() == api.EditOp_EDIT_OP_RENAME {
		change.Op = access.Rename
	} else if r.GetOp() == api.EditOp_EDIT_OP_SYMLINK {
		change.Op = access.Symlink
		if places := namespace.Covering(c.state, change.Path); len(places) > 0 {
			change.Root = string(places[0].Mount.Path)
		}
	}
	return c.Rights.Authorize(change)
}

// forwards authorizes a request to an S3 server. One about a tree needs the right to all of it.
func forwards(c *Caller, request any) error {
	r := request.(*api.S3Request)
	switch spec := s3call.Op(r.GetOp()).Spec(); {
	case spec.Target == s3call.Bucket:
		return seesPath(c, r)
	case !spec.Writes:
		return atPath(access.Read)(c, r)
	case spec.Copies:
		return cmp.Or(writes(c, r), c.Rights.Check(access.Read, string(r.GetSource())))
	default:
		return writes(c, r)
	}
}

// onlyAsks reports whether a request changes nothing, although others of its method do.
func onlyAsks(request any) bool {
	r, ok := request.(*api.S3Request)
	method := s3call.Op(r.GetOp()).Spec().Method
	return ok && (method == http.MethodGet || method == http.MethodHead)
}

// Removals returns the single removals that a batch stands for.
func Removals(r *api.RemoveFilesRequest) []*api.EditRequest {
	all := make([]*api.EditRequest, len(r.GetFiles()))
	for i, f := range r.GetFiles() {
		all[i] = &api.EditRequest{Op: api.EditOp_EDIT_OP_REMOVE, Path: []byte(path.Join(string(r.GetPath()), string(f.GetName())))}
	}
	return all
}

func removesFiles(c *Caller, request any) error {
	err := writes(c, request) // also for an empty batch
	for _, one := range Removals(request.(*api.RemoveFilesRequest)) {
		if err == nil {
			err = c.Rights.Authorize(access.Change{Op: access.RemoveInBatch, Path: string(one.GetPath())})
		}
	}
	return err
}

// viewWritable leaves Entry.Writable set only where the caller has a write grant. Entries
// are made for each answer.
func (c *Caller) viewWritable(reply any) {
	var entries []*api.Entry
	switch r := reply.(type) {
	case interface{ GetEntry() *api.Entry }:
		entries = []*api.Entry{r.GetEntry()}
	case interface{ GetEntries() []*api.Entry }:
		entries = r.GetEntries()
	}
	for _, e := range entries {
		if e.GetWritable() {
			e.Writable = c.Rights.May(access.Write, string(e.GetPath()))
		}
	}
}
