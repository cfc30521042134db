// Package rig has the tools that benchmarks and tests share: deterministic data sets, the bare S3
// client, readers and writers of files, and what the kernel and an S3 server tell about costs.
//
// Invariant: the bytes of an object are a function of its key and size alone, the same as in
// bench/dataset.py, so that every byte that is read can be checked.
package rig
