package local

import (
	"context"
	"errors"
	"maps"
	"slices"

	"millrace/client"
	"millrace/internal/errs"
)

// describer is a File that has the metadata of its object, as those from ClientOf do.
type describer interface {
	Metadata(ctx context.Context, o client.MetadataOptions) (map[string]string, error)
}

// metadata answers with the headers of the version that is at a path now.
func (t *task) metadata() error {
	headers, err := t.headers()
	if errors.Is(err, errs.Stale) { // the cached entry was outdated, and is gone now
		headers, err = t.headers()
	}
	if err != nil {
		return err
	}
	b := t.c.a.json
	b = append(b, `{"headers":{`...)
	for i, name := range slices.Sorted(maps.Keys(headers)) {
		if i > 0 {
			b = append(b, ',')
		}
		b = appendName(append(appendString(b, name), ':'), headers[name])
	}
	b = append(b, "}}"...)
	t.c.a.json = b
	return nil
}

func (t *task) headers() (map[string]string, error) {
	found, ok := t.known(&file{path: t.q.path})
	if !ok {
		t.ask(&found, t.q.path)
	}
	if found.err != nil || found.e.Dir {
		return nil, found.err
	}
	f, err := t.c.s.deps.Client.OpenEntry(t.wait(), found.e)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if d, ok := f.(describer); ok {
		return d.Metadata(t.wait(), client.MetadataOptions{})
	}
	return nil, nil
}
