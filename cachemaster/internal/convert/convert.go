// Package convert translates between the records of the state machine and the messages of
// the API, for the parts of a master that share them.
package convert

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/rule"
)

// Mount describes an under-store mount.
func Mount(m *fsm.Mount) *api.UFSMount {
	return &api.UFSMount{
		Id: m.ID, Path: []byte(m.Path), Uri: m.URI, Options: maps.Clone(m.Options), BlockSize: m.BlockSize,
		Freshness: string(m.Freshness), TtlMs: m.TTLMillis, WriteBack: m.Back != nil, Indexed: m.Indexed,
	}
}

// Mounts describes the mount table.
func Mounts(st *fsm.State) *api.Mounts {
	t := &api.Mounts{Version: st.MountsVersion}
	for i := range st.Mounts {
		t.Mounts = append(t.Mounts, Mount(&st.Mounts[i]))
	}
	return t
}

// Placement describes which workers own blocks.
func Placement(st *fsm.State) *api.Placement {
	p := st.Placement()
	t := &api.Placement{Epoch: p.Epoch, WholeFileLimit: p.WholeFileLimit}
	for _, w := range p.Workers {
		t.Workers = append(t.Workers, &api.PlacedWorker{Id: string(w.ID), Weight: w.Weight})
	}
	return t
}

// Addresses describes where a worker is reached.
func Addresses(a fsm.Addresses) *api.WorkerAddresses {
	return &api.WorkerAddresses{Grpc: a.GRPC, Data: a.Data, Http: a.HTTP, UnixSocket: a.UnixSocket, BootId: a.BootID}
}

// AddressesOf is the reverse of Addresses.
func AddressesOf(a *api.WorkerAddresses) fsm.Addresses {
	return fsm.Addresses{GRPC: a.GetGrpc(), Data: a.GetData(), HTTP: a.GetHttp(), UnixSocket: a.GetUnixSocket(), BootID: a.GetBootId()}
}

// Millis returns t in Unix milliseconds; 0 for the zero time.
func Millis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// Time is the reverse of Millis.
func Time(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

// maxReason bounds what is said of one name, in bytes.
const maxReason = 1 << 10

// Reason returns an error text as a message can hold it: valid UTF-8 of bounded length.
func Reason(reason string) string {
	reason = strings.ToValidUTF8(reason, string(utf8.RuneError))
	if len(reason) > maxReason {
		reason = strings.ToValidUTF8(reason[:maxReason], "") + "..."
	}
	return reason
}

// Paths converts paths between the types that messages, records and plans have for
// them. It returns nil for none.
func Paths[To, From ~string | ~[]byte](paths []From) (out []To) {
	for _, p := range paths {
		out = append(out, To(p))
	}
	return out
}

// MaxIDLength bounds the IDs of workers and clients, in bytes.
const MaxIDLength = 128

// DistinctPaths returns each path once, in byte order.
func DistinctPaths(paths []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(paths)))
}

// RuleSet parses the stored rules.
func RuleSet(list []fsm.Rule) (*rule.Set, error) {
	rules := make([]rule.Rule, 0, len(list))
	for _, r := range list {
		rules = append(rules, rule.Rule{Path: string(r.Path), Settings: r.Settings})
	}
	return rule.NewSet(rules)
}

// Rules returns the rules for workers; nil if there never was one.
func Rules(st *fsm.State) *api.Rules {
	if st.Rules.Version == 0 {
		return nil
	}
	out := &api.Rules{Version: st.Rules.Version}
	for _, r := range st.Rules.List {
		out.Rules = append(out.Rules, &api.Rule{Path: []byte(r.Path), Settings: r.Settings})
	}
	return out
}

// CheckBuild bounds what a member says of its program, which is kept in memory.
func CheckBuild(op, id string, b *api.Build) error {
	if n := len(b.GetVersion()); n > MaxIDLength {
		return errs.E(errs.Invalid, op, id, fmt.Errorf("a version of %d bytes, at most %d are allowed", n, MaxIDLength))
	}
	return nil
}
