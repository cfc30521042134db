package writes

import (
	"context"
	"encoding/json"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/ufs"
)

// abandonFor bounds the removal of what a draft has left in the under-store.
const abandonFor = 20 * time.Second

// note is kept with a draft on the disk, for the time when its writer cannot be asked.
type note struct {
	// What the draft may have left in the under-store.
	Mount      uint64 `json:"mount"`
	Path       []byte `json:"path"`
	Upload     string `json:"upload,omitempty"`
	EqualParts bool   `json:"equal_parts,omitempty"`

	// Request is an api.DraftRequest of a writer that wants recovery.
	Request []byte `json:"request,omitempty"`

	// Of a draft in the recovery directory.
	Since     time.Time `json:"since,omitzero"`
	Reason    string    `json:"reason,omitempty"`
	Uncertain bool      `json:"uncertain,omitempty"` // the under-store may have had it
	// Retry is when the worker next tries to store it; zero if never. Until it gives up, the draft does not expire.
	Retry time.Time `json:"retry,omitzero"`
}

func noteOf(r request, u ufs.Upload) note {
	n := note{Mount: r.to.Mount.GetId(), Path: []byte(r.to.Path), Upload: u.ID, EqualParts: u.EqualParts}
	if r.GetRecover() {
		n.Request, _ = proto.Marshal(r.DraftRequest) // it came in that form
	}
	return n
}

// parseNote returns the zero note for what is none.
func parseNote(b []byte) (n note) {
	if json.Unmarshal(b, &n) != nil {
		return note{}
	}
	return n
}

func (n note) bytes() []byte {
	b, _ := json.Marshal(n) // cannot fail
	return b
}

// request returns a copy of the writer's request, which is empty if it wants no recovery.
func (n note) request() *api.DraftRequest {
	r := &api.DraftRequest{}
	if proto.Unmarshal(n.Request, r) != nil {
		r.Reset()
	}
	return r
}

func (n note) upload(id string) ufs.Upload {
	return ufs.Upload{Draft: ufs.Draft{Path: string(n.Path), ID: id}, ID: n.Upload, EqualParts: n.EqualParts}
}

// abandon removes an upload from the under-store, or else what a Put of its draft has left.
func (s *Service) abandon(ctx context.Context, mount uint64, left ufs.Upload) {
	if left.Draft.Path == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonFor)
	defer cancel()
	err := s.withStore(ctx, mount, func(s store) error {
		if s.parts != nil && left.ID != "" {
			return s.parts.Abort(ctx, left)
		}
		return s.Abandon(ctx, left.Draft)
	})
	if err != nil {
		s.log.WarnContext(ctx, "an unfinished upload stays in the under-store for now", "path", left.Draft.Path, "err", err)
	}
}
