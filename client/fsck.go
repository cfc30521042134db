package client

import (
	"cmp"
	"context"
	"maps"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/leader"
	"millrace/internal/longcall"
)

// Copies says where the bytes of a native file are kept, as far as the masters know.
type Copies struct {
	Wanted int `json:"wanted"`
	// Usable is the fewest copies that any of its bytes has. A copy counts if it is good, and no
	// other one is in its failure domain. For a file without bytes it is Wanted.
	Usable  int          `json:"usable"`
	Workers []WorkerCopy `json:"workers"`
	// Bytes were looked at; holes do not count. Partial says that the file has too many extents,
	// so that these are only its first.
	Bytes   int64 `json:"bytes"`
	Partial bool  `json:"partial"`
	// EncodedBytes of Bytes are erasure-coded, which saves SavedBytes on the workers' disks. Six
	// good shards count as three copies, five as two, and four as one.
	EncodedBytes int64 `json:"encoded_bytes"`
	SavedBytes   int64 `json:"saved_bytes"`
	// InlineBytes of Bytes were just written, and are on the masters until a worker has them.
	InlineBytes int64 `json:"inline_bytes"`
}

// WorkerCopy is the part of a file that lies in one worker's replicas of one state.
type WorkerCopy struct {
	Worker string `json:"worker"`
	Domain string `json:"failure_domain"`
	// State is "good", "behind" (the replica lacks its end), "damaged", or "silent" (the worker is).
	State string `json:"state"`
	Bytes int64  `json:"bytes"`
	// Shards says that they are shards, of which each has a quarter of the size of its data.
	Shards bool `json:"shards,omitempty"`
}

// Copies says where the copies of a native file are.
func (c *Client) Copies(ctx context.Context, p string) (Copies, error) {
	const op = "find the copies of"
	p, err := clean(op, p)
	if err != nil {
		return Copies{}, err
	}
	var r *api.CopiesReply
	err = c.masters.Call(ctx, op, p, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		r, err = api.NewFsckServiceClient(cc).Copies(ctx, &api.CopiesRequest{Path: []byte(p)})
		return err
	})
	all := Copies{Wanted: int(r.GetWanted()), Usable: int(r.GetUsable()), Workers: []WorkerCopy{}, Bytes: r.GetBytes(), Partial: r.GetPartial()}
	all.EncodedBytes, all.SavedBytes, all.InlineBytes = r.GetEncodedBytes(), r.GetSavedBytes(), r.GetInlineBytes()
	for _, w := range r.GetWorkers() {
		all.Workers = append(all.Workers, WorkerCopy{w.GetWorker(), w.GetDomain(), w.GetState(), w.GetBytes(), w.GetShards()})
	}
	return all, err
}

// The values of FsckFinding.Kind.
const (
	// FsckInconsistent is a place at which the masters' tables contradict each other, or a master whose
	// files are damaged or whose state differs from the others'.
	FsckInconsistent = "inconsistent"
	// FsckDamaged is a file with bytes whose copies are all damaged or missing, or a file of a
	// snapshot or clone whose object is gone.
	FsckDamaged = "damaged"
	// FsckUnavailable is a file with bytes that only workers which are down may have.
	FsckUnavailable = "unavailable"
	// FsckSuspect is a file in a segment whose copies are all damaged. Only a quick check reports
	// it: a full one finds out whether the file's own bytes are affected.
	FsckSuspect = "suspect"
	// FsckDegraded is a file that can be read, and has too few copies.
	FsckDegraded = "degraded"
	// FsckBadReplica is a replica that is damaged or missing. The masters replace it if they can.
	FsckBadReplica = "bad_replica"
	// FsckUnchecked is a replica, or the list of a worker's replicas, that its worker did not answer for,
	// a file whose object could not be looked up, or a master whose state was not compared.
	FsckUnchecked = "unchecked"
	// FsckUnreferenced stands for the replicas on one worker's disk that the masters do not know.
	FsckUnreferenced = "unreferenced"
)

// FsckOptions say what Fsck does.
type FsckOptions struct {
	// Path is a native file or directory, or a directory above native under-stores. Without one,
	// Fsck checks them all, finds records and replicas that no path leads to, and compares the masters' states.
	Path string
	// Quick reads no bytes, and goes by what the masters know.
	Quick bool
	// All reports every degraded file and every bad or unchecked replica, not only the first 20 of each.
	All bool
	// RemoveUnreferenced has such replicas deleted, if the check is otherwise sound. Those that a
	// backup may name stay for master.backup_keep. It needs an empty Path.
	RemoveUnreferenced bool
}

// FsckFinding is one thing that is wrong. A file that cannot be read has one for each cause and
// each of its first 100 names.
type FsckFinding struct {
	Kind   string `json:"kind"` // "inconsistent", "damaged", "unavailable", "suspect", "degraded", "unchecked" or "unreferenced"
	Path   string `json:"path,omitempty"`
	Detail string `json:"detail"`
	// Bytes of the file are affected. Ranges are the first 16 of those that cannot be read.
	Bytes   int64       `json:"bytes,omitempty"`
	Ranges  []FsckRange `json:"ranges,omitempty"`
	Workers []string    `json:"workers,omitempty"`
	Segment uint64      `json:"segment,omitempty,string"` // of a replica
}

// FsckRange is a range of a file.
type FsckRange struct {
	Offset int64 `json:"offset"`
	Length int64 `json:"length"`
}

// FsckSummary counts what Fsck has checked and found.
type FsckSummary struct {
	Inodes       int64 `json:"inodes"`
	Segments     int64 `json:"segments"`
	ReadReplicas int64 `json:"read_replicas"`
	ReadBytes    int64 `json:"read_bytes"` // of the replicas that are undamaged
	// TotalsChecked says that what the under-stores count towards their quotas was verified too.
	// That needs a check without a path, during which no file changes.
	TotalsChecked bool `json:"totals_checked"`
	// Found counts files, replicas and inconsistencies by the kind of their findings, also those
	// that were not reported. A kind that did not occur is missing.
	Found           map[string]int64 `json:"found"`
	RemovedReplicas int64            `json:"removed_replicas"`
	// EncodedSegments of Segments are erasure-coded, which saves SavedBytes on the workers' disks.
	EncodedSegments int64 `json:"encoded_segments"`
	SavedBytes      int64 `json:"saved_bytes"`
}

// Sound reports whether the trees are consistent, and all files can be read.
func (s *FsckSummary) Sound() bool {
	return s.Found[FsckInconsistent]+s.Found[FsckDamaged]+s.Found[FsckUnavailable]+s.Found[FsckSuspect] == 0
}

// Fsck verifies the trees and segments of native under-stores while they are in use, and calls
// found with each finding; an error of found ends it. Only ctx bounds how long it takes. It is for
// administrators.
func (c *Client) Fsck(ctx context.Context, o FsckOptions, found func(FsckFinding) error) (_ FsckSummary, err error) {
	const op = "fsck"
	if o.Path != "" {
		if o.Path, err = clean(op, o.Path); err != nil {
			return FsckSummary{}, err
		}
	}
	request := &api.FsckRequest{Path: []byte(o.Path), Quick: o.Quick, All: o.All, RemoveUnreferenced: o.RemoveUnreferenced}
	var s *api.FsckSummary
	var broken error // after a finding, which another attempt would repeat
	err = c.masters.Retry(ctx, leader.Always, func(ctx context.Context, cc *grpc.ClientConn) error {
		ctx, stop := longcall.Follow(ctx, cc)
		defer stop()
		var reply *api.FsckReply
		stream, err := api.NewFsckServiceClient(cc).Fsck(ctx, request)
		if err == nil {
			reply, err = stream.Recv()
		}
		if err != nil {
			return err
		}
		s, broken = followFsck(ctx, stream, reply, found)
		return nil
	})
	summary := FsckSummary{
		Inodes: s.GetInodes(), Segments: s.GetSegments(), ReadReplicas: s.GetReadReplicas(), ReadBytes: s.GetReadBytes(),
		TotalsChecked: s.GetTotalsChecked(), Found: map[string]int64{}, RemovedReplicas: s.GetRemovedReplicas(),
		EncodedSegments: s.GetEncodedSegments(), SavedBytes: s.GetSavedBytes(),
	}
	maps.Copy(summary.Found, s.GetFound())
	return summary, errs.WrapOnce(cmp.Or(err, broken), op, o.Path)
}

// followFsck hands on the findings from the first reply on, and returns the summary.
func followFsck(ctx context.Context, stream api.FsckService_FsckClient, reply *api.FsckReply, found func(FsckFinding) error) (_ *api.FsckSummary, err error) {
	for reply.GetSummary() == nil {
		if err := found(findingOf(reply.GetFinding())); err != nil {
			return nil, err
		}
		if reply, err = stream.Recv(); err != nil {
			err = cmp.Or(context.Cause(ctx), err)
			return nil, errs.E(errs.KindOf(err), "", "", err).WithHint("the check is not complete; run it again")
		}
	}
	return reply.GetSummary(), nil
}

func findingOf(f *api.FsckFinding) FsckFinding {
	one := FsckFinding{Kind: f.GetKind(), Path: string(f.GetPath()), Detail: f.GetDetail(), Bytes: f.GetBytes(), Workers: f.GetWorkers(), Segment: f.GetSegment()}
	for _, r := range f.GetRanges() {
		one.Ranges = append(one.Ranges, FsckRange{r.GetOffset(), r.GetLength()})
	}
	return one
}
