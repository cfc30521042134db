package document

import (
	"errors"

	"millrace/client"
)

// Pending is a change that an under-store with write=back does not have yet, or a conflict.
type Pending struct {
	client.PendingChange

	PathBase64    string `json:"path_base64,omitempty"`
	SavedAsBase64 string `json:"saved_as_base64,omitempty"`
}

// PendingOf returns the document of a change.
func PendingOf(c client.PendingChange) Pending {
	return Pending{c, RawPath(c.Path), RawPath(c.SavedAs)}
}

// Flush says how a flush has ended.
type Flush struct {
	Path       string `json:"path"`
	PathBase64 string `json:"path_base64,omitempty"`
	// Flushed says that the under-store has all that was committed before the flush.
	Flushed bool `json:"flushed"`
	// Failed are refused, held or conflicts: the first 100.
	Failed     []Pending `json:"failed"`
	MoreFailed bool      `json:"more_failed"`
	// Waiting is what was pending when the wait was given up.
	Waiting *client.FlushProgress `json:"waiting,omitempty"`
}

// FlushOf returns the document of a flush that has ended with err, after last was its progress.
func FlushOf(path string, last client.FlushProgress, err error) Flush {
	f := Flush{Path: path, PathBase64: RawPath(path), Flushed: err == nil, Failed: []Pending{}}
	if failure, ok := errors.AsType[*client.FlushError](err); ok {
		for _, c := range failure.Failed {
			f.Failed = append(f.Failed, PendingOf(c))
		}
		f.MoreFailed = failure.More
	} else if err != nil && last.Changes > 0 {
		f.Waiting = &last
	}
	return f
}
