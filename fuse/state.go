package fuse

import (
	"encoding/gob"
	"errors"
	"time"

	"millrace/client"
	"millrace/fuse/internal/dispatch"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/opendir"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/pathfs"
	"millrace/fuse/internal/treefs"
	"millrace/internal/attr"
	"millrace/internal/gobseq"
)

// The files of a suspended mount, in their order. The client's descriptors follow them.
const (
	deviceFile = iota
	clientFile // a client.Handover
	stateFile  // a state
	ownFiles
)

// state is all that a mount knows and the kernel relies on. It has no caches.
//
// It is encoded by encoding/gob, which goes by the names of fields: testdata/state.txt lists those that must stay.
// protocol.Number rises with a field that an earlier binary must not ignore.
type state struct {
	Terms   terms
	Paths   pathfs.Saved
	Trees   treefs.Saved
	Dirs    []opendir.Saved
	Locks   []locktable.SavedFile
	Retries []kernel.SavedRetry
	Numbers []uint64
	Links   map[uint64]attr.Origin
}

// encode writes the nodes behind the rest: gob skips them there, since they are functions.
func (s *state) encode(to *gob.Encoder) error {
	const nodesAtOnce = 512
	return errors.Join(to.Encode(s), gobseq.Write(to, s.Paths.Nodes, nodesAtOnce), gobseq.Write(to, s.Trees.Nodes, nodesAtOnce))
}

// decode leaves the nodes to be read by restore, which may set failed too.
func (s *state) decode(from *gob.Decoder, failed *error) {
	*failed = from.Decode(s)
	gobseq.Read(from, &s.Paths.Nodes, failed)
	gobseq.Read(from, &s.Trees.Nodes, failed)
}

// save returns the state of a mount whose gate is shut, and was held from that time on.
func (fs *fileSystem) save(c carrier, held time.Time) *state {
	s := &state{
		Terms: fs.terms, Paths: fs.paths.Save(c), Dirs: fs.Dirs.Save(), Locks: dispatch.SaveLocks(fs.State),
		Retries: fs.Retries.Save(held), Numbers: fs.Numbers.Save(), Links: fs.Links.Save(),
	}
	if fs.trees != nil {
		s.Trees = fs.trees.Save(c, held)
	}
	return s
}

func (fs *fileSystem) restore(s *state, c carrier) {
	fs.inherited = true
	fs.Files.Skip(fs.terms.floor())
	fs.Dirs.Skip(fs.terms.floor())
	if fs.paths.Restore(s.Paths, c); fs.trees != nil {
		fs.trees.Restore(s.Trees, c)
		fs.paths.AttachMirrors()
	}
	for _, d := range s.Dirs {
		if fs.trees != nil && fs.trees.Has(d.Node) {
			fs.Dirs.Restore(d, fs.trees.Dir(d.Node))
		} else {
			fs.Dirs.Restore(d, fs.paths.Dir(d.Node))
		}
	}
	dispatch.RestoreLocks(fs.State, s.Locks)
	fs.Numbers.Restore(s.Numbers)
	fs.Links.Restore(s.Links)
	fs.Retries.Restore(s.Retries)
}

// carrier implements openfile.Carrier.
type carrier struct{ *client.Handover }

func (c carrier) AddFile(f openfile.File) int {
	inner, _ := f.(innerFile)
	if own, ok := inner.File.(sdkFile); ok {
		return c.Handover.AddFile(own.File)
	}
	return 0
}

func (c carrier) File(number int) openfile.File {
	if number == 0 {
		return nil
	}
	return innerFile{sdkFile{c.Handover.File(number)}}
}
