// Package up owns the data directory of `millrace up`. It combines what the user asks for
// with what earlier starts recorded there into a Plan: the under-store and its options, the
// sizes of the caches, and the instances with their addresses. It starts no role; package
// launch does that. Uploads is the wait for what write-back has pending there.
//
// Invariants:
//   - A data directory belongs to one under-store (up.json), and keeps the masters and the
//     addresses of its first start (instances.json).
//   - Sizes that were chosen by default are recorded, so that a full cache does not make
//     the next start choose less.
//   - NewPlan only reads. A first start that fails leaves nothing behind, and removes
//     nothing that was there before (Rollback).
//   - With write=back at /, the file "unflushed" exists from the start until a stop has uploaded
//     everything.
package up

import (
	"path/filepath"

	"millrace/internal/size"
)

// Request is the cluster that the user asks for. Paths are absolute.
type Request struct {
	URI        string            // of the under-store that is mounted at /
	UFSOptions map[string]string // empty: those of the last start
	DataDir    string
	MountPoint string // empty: no FUSE mount

	// Storage is for all workers together. Without Caches, there is one in DataDir.
	// Without MemoryGiven, Memory is a share of the host's.
	Storage
	MemoryGiven bool

	// Masters and Workers are the numbers of instances; 0 keeps those of the last start.
	Masters, Workers int
	InstanceMemory   size.Bytes // the limit of each; 0: none
	// MasterListen and WorkerListen are the addresses of the first instances, by their
	// names in addresses.json.
	MasterListen, WorkerListen map[string]string
}

// Plan is a Request with everything decided, its Storage included.
type Plan struct {
	Request

	Layout Layout // empty: all roles run in one process

	previous *binding // nil at the first start
	binding  binding  // what is recorded for the next start
}

// NewPlan decides what r leaves open. It refuses a request that contradicts the data directory.
func NewPlan(r Request) (p *Plan, err error) {
	p = &Plan{Request: r}
	if err := p.planInstances(); err != nil {
		return nil, err
	}
	if p.previous, err = readBinding(p.DataDir); err != nil {
		return nil, err
	}
	if err := p.checkBinding(p.previous); err != nil {
		return nil, err
	}
	if err := p.planStorage(); err != nil {
		return nil, err
	}
	return p, p.checkOutsideUnderStore()
}

// Dir returns the data directory of a role or an instance.
func (p *Plan) Dir(name string) string { return filepath.Join(p.DataDir, name) }
