package up

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"millrace/api"
	"millrace/cacheworker"
	"millrace/client"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/ufs"
)

// binding is the content of up.json: the under-store that a data directory belongs to. It
// mirrors the masters' mount table, so that another URI is refused before anything starts.
type binding struct {
	URI     string            `json:"uri"`
	Options map[string]string `json:"options,omitempty"` // they name secrets, but hold none
	// The sizes that were chosen by default.
	Cache  size.Bytes `json:"cache_capacity,omitempty"`
	Memory size.Bytes `json:"memory_capacity,omitempty"`

	blockSize int64 // of the cached pages; 0 where only the masters know it
}

func bindingFile(dataDir string) string { return filepath.Join(dataDir, "up.json") }

// readBinding returns nil when there is none.
func readBinding(dataDir string) (*binding, error) {
	name := bindingFile(dataDir)
	b, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil //nolint:nilnil // nothing is bound yet, which is no failure
	}
	if err != nil {
		return nil, errs.Wrap(err, "read", name)
	}
	var v binding
	if err := json.Unmarshal(b, &v); err != nil {
		return nil, errs.E(errs.Corrupt, "read", name, err)
	}
	now, err := boundMount(dataDir, v.URI)
	if now != nil {
		v.Options, v.blockSize = now.GetOptions(), now.GetBlockSize()
	}
	return &v, err
}

func (b binding) write(dataDir string) error {
	text, err := json.MarshalIndent(b, "", "  ")
	if err != nil {
		return errs.Wrap(err, "encode binding of", dataDir)
	}
	return daemon.WriteFile(bindingFile(dataDir), append(text, '\n'), 0o600)
}

// checkBinding refuses a data directory that belongs to another URI or block size.
func (p *Plan) checkBinding(known *binding) error {
	if known == nil {
		return nil
	}
	if known.URI != p.URI {
		return errs.E(errs.Exists, "use data directory", p.DataDir,
			fmt.Errorf("it belongs to %s, not to %s", known.URI, p.URI)).WithHint("choose another with --data-dir")
	}
	given, ok := p.UFSOptions[ufs.OptionBlockSize]
	if !ok || known.blockSize == 0 {
		return nil
	}
	if n, err := size.ParseBytes(given); err != nil || int64(n) != known.blockSize {
		return errs.E(errs.Exists, "use data directory", p.DataDir, fmt.Errorf("%s=%s: it stays %s, because all cached pages depend on it",
			ufs.OptionBlockSize, given, size.Bytes(known.blockSize))).
			WithHint("leave it out, or start with an empty cache in another --data-dir")
	}
	return nil
}

// Options returns the options of the under-store: those of the request, or else those of the
// last start. Options with empty values are left out.
func (p *Plan) Options() map[string]string { return p.effectiveOptions(p.previous) }

func (p *Plan) effectiveOptions(known *binding) map[string]string {
	options := maps.Clone(p.UFSOptions)
	if len(options) == 0 && known != nil {
		options = maps.Clone(known.Options)
	}
	maps.DeleteFunc(options, func(_, value string) bool { return value == "" })
	return options
}

// changes returns the update that replaces the bound options by the requested ones. The
// block size is never changed.
func (p *Plan) changes(bound map[string]string) map[string]string {
	changes := map[string]string{}
	if len(p.UFSOptions) == 0 {
		return changes
	}
	for key := range bound {
		if _, given := p.UFSOptions[key]; !given {
			changes[key] = "" // which removes it
		}
	}
	for key, value := range p.UFSOptions {
		if bound[key] != value {
			changes[key] = value
		}
	}
	delete(changes, ufs.OptionBlockSize)
	if changes[ufs.OptionCopies] == "" {
		delete(changes, ufs.OptionCopies) // the masters have chosen it
	}
	return changes
}

// WritesBack reports whether the under-store at / is to have write=back.
func (p *Plan) WritesBack() bool { return p.Options()[ufs.OptionWrite] == ufs.WriteBack }

// Copies returns that option of the under-store, as the masters have it after Bind.
func (p *Plan) Copies() string { return p.binding.Options[ufs.OptionCopies] }

// LeaveWriteBack uploads what the last start has left pending, if this one ends write=back. It
// does so with the new endpoint and keys.
func (p *Plan) LeaveWriteBack(ctx context.Context, c *client.Client, u *Uploads) error {
	if p.previous == nil || p.previous.Options[ufs.OptionWrite] != ufs.WriteBack || p.WritesBack() {
		return nil
	}
	changes := p.changes(p.previous.Options)
	for _, key := range []string{ufs.OptionWrite, ufs.OptionCopies, ufs.OptionPendingLimit, ufs.OptionMarkers} {
		delete(changes, key)
	}
	if len(changes) > 0 {
		if _, err := c.SetUFS(ctx, "/", changes); err != nil {
			return err
		}
	}
	if err := u.Flush(ctx, c); err != nil {
		return errs.E(errs.KindOf(err), "end write=back of", p.URI, err).
			WithHint("start with write=back again; millrace pending then lists what is left, and can discard it")
	}
	return nil
}

// Bind mounts the under-store at / in the running cluster, or updates its options, and
// records it in the data directory. It returns the masters' warnings about the under-store.
func (p *Plan) Bind(ctx context.Context, c *client.Client) (warnings []string, err error) {
	mounts, err := c.ListUFS(ctx)
	if err != nil {
		return nil, err
	}
	var bound client.UFSMount
	if i := slices.IndexFunc(mounts, func(m client.UFSMount) bool { return m.Path == "/" }); i >= 0 {
		bound, err = p.rebind(ctx, c, mounts[i])
	} else {
		bound, err = c.AddUFS(ctx, "/", p.URI, p.effectiveOptions(nil))
	}
	if err != nil {
		return nil, err
	}
	p.binding.URI, p.binding.Options = bound.URI, bound.Options
	return bound.Warnings, p.binding.write(p.DataDir)
}

// rebind updates the options of the existing mount, which keeps its cache warm.
func (p *Plan) rebind(ctx context.Context, c *client.Client, bound client.UFSMount) (client.UFSMount, error) {
	if err := p.checkBinding(&binding{URI: bound.URI, blockSize: bound.BlockSize}); err != nil {
		return bound, err
	}
	changes := p.changes(bound.Options)
	if len(changes) == 0 {
		return bound, nil
	}
	changed, err := c.SetUFS(ctx, bound.Path, changes)
	return changed.UFSMount, err
}

// boundMount returns the mount at / from the workers' copies of the mount table, or nil if they
// have none. `ufs set` may have changed its options since up.json was written.
func boundMount(dataDir, uri string) (*api.UFSMount, error) {
	mounts, err := newestMounts(dataDir)
	i := slices.IndexFunc(mounts, func(m *api.UFSMount) bool { return string(m.GetPath()) == "/" && m.GetUri() == uri })
	if i < 0 {
		return nil, err // the caller falls back on up.json
	}
	return mounts[i], nil
}

// newestMounts returns the newest of the workers' copies of the mount table.
func newestMounts(dataDir string) ([]*api.UFSMount, error) {
	workers, err := filepath.Glob(filepath.Join(dataDir, "worker*")) // one, or one an instance
	if err != nil {
		return nil, err
	}
	newest := &api.Mounts{}
	for _, dir := range workers {
		table, err := cacheworker.LoadMounts(dir)
		if err != nil {
			return nil, err
		}
		if table.GetVersion() > newest.GetVersion() {
			newest = table
		}
	}
	return newest.GetMounts(), nil
}
