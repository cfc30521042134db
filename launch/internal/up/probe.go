package up

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"millrace/internal/errs"
	"millrace/ufs"
)

// probeTimeout limits the probe, retries included. It is shorter than the S3 client's timeout
// for one request, so that the user gets the probe's hint.
const probeTimeout = 25 * time.Second

// Probe checks that the under-store answers, and reports whether it is empty.
func (p *Plan) Probe(ctx context.Context, stores ufs.Registry) (empty bool, err error) {
	if empty, err = probe(ctx, stores, p.URI, p.Options()); err != nil {
		return false, p.explainOptions(err)
	}
	return empty, nil
}

// StartsWithout reports whether up is to start although the probe has failed: the under-store is only
// away, and the data directory may have the only copy of a change.
func (p *Plan) StartsWithout(probed error) bool {
	kind := errs.KindOf(probed)
	_, err := os.Stat(filepath.Join(p.DataDir, unflushedFile))
	return err == nil && (kind == errs.Unavailable || kind == errs.Timeout || kind == errs.Throttled)
}

func probe(ctx context.Context, stores ufs.Registry, uri string, options map[string]string) (empty bool, err error) {
	store, err := stores.Open(ctx, ufs.Config{URI: uri, Options: options})
	if err != nil {
		return false, err
	}
	if err := ufs.Ready(ctx, store); err != nil {
		return false, errors.Join(err, store.Close())
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	empty = true
	for _, err = range store.List(ctx, "", ufs.ListOptions{}) {
		empty = false
		break
	}
	if kind := errs.KindOf(err); kind != errs.Unknown {
		e := errs.E(kind, "look at under-store", uri, fmt.Errorf("%w: %w", kind, err))
		if kind == errs.Timeout {
			e = e.WithHint(fmt.Sprintf("nothing answered within %v: is the endpoint right, and can it be reached?", probeTimeout))
		}
		err = e
	}
	return empty, errors.Join(err, store.Close())
}

// explainOptions adds a hint to the error of a probe that used the options of the last start,
// which take precedence over the environment.
func (p *Plan) explainOptions(err error) error {
	if len(p.UFSOptions) > 0 || p.previous == nil {
		return err
	}
	kept := maps.Clone(p.previous.Options)
	maps.DeleteFunc(kept, func(key, _ string) bool { return slices.Contains(ufs.GenericOptions(), key) })
	if len(kept) == 0 {
		return err
	}
	list := slices.Sorted(maps.Keys(kept))
	for i, key := range list {
		list[i] = key + "=" + kept[key]
	}
	return errs.E(errs.KindOf(err), "", "", err).
		WithHint("the options of the last start apply: " + strings.Join(list, ",") + "; --ufs-opt replaces them and keeps the cache")
}
