package durable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"millrace/block"
	"millrace/internal/vfs"
)

// A journal is a row of records. Each has, little-endian: u32 CRC32C of the rest, u32
// length of the text, u8 kind, u64 number of the last change, i64 a, i64 b, and the text.
// It ends before the first record that is not whole.
const (
	recordBegin    = 1 // the size is a, of which b are the base's; the text is the boot ID, or anyBoot
	recordWrite    = 2 // b bytes at a
	recordTruncate = 3 // to the size a
	recordNote     = 4 // the text
	recordFree     = 5 // b bytes at a are not on the disk any more; the text is their receipt

	recordFixed = 33
	// journalSlack is by how many bytes a journal may outgrow twice its shortest form.
	journalSlack = 1 << 20
	maxFreeText  = 16 << 20 // bounds the records of 10,000 freed parts
	maxJournal   = 2*maxRanges*recordFixed + 2*journalSlack + maxFreeText
)

type record struct {
	kind   byte
	number uint64
	a, b   int64
	text   []byte
}

func (r record) appendTo(out []byte) []byte {
	le, start := binary.LittleEndian, len(out)
	out = le.AppendUint32(out, 0)
	out = le.AppendUint32(out, uint32(len(r.text)))
	out = append(out, r.kind)
	out = le.AppendUint64(out, r.number)
	out = le.AppendUint64(out, uint64(r.a))
	out = le.AppendUint64(out, uint64(r.b))
	out = append(out, r.text...)
	le.PutUint32(out[start:], block.Checksum(out[start+4:]))
	return out
}

// parseRecord returns the first record of b and its length; 0 if there is none.
func parseRecord(b []byte) (r record, n int) {
	le := binary.LittleEndian
	if len(b) < recordFixed {
		return r, 0
	}
	if n = recordFixed + int(le.Uint32(b[4:])); n > len(b) || block.Checksum(b[4:n]) != le.Uint32(b) {
		return r, 0
	}
	return record{b[8], le.Uint64(b[9:]), int64(le.Uint64(b[17:])), int64(le.Uint64(b[25:])), b[recordFixed:n]}, n
}

// apply changes what is in memory.
func (d *Draft) apply(r record) {
	d.number = r.number
	switch r.kind {
	case recordBegin:
		d.size, d.baseEnd = r.a, r.b
	case recordWrite:
		d.written.add(block.Extent{Offset: r.a, Length: r.b})
		d.size = max(d.size, r.a+r.b)
	case recordTruncate:
		d.written.cut(r.a)
		d.freed.truncate(r.a)
		d.size, d.baseEnd = r.a, min(d.baseEnd, r.a)
	case recordNote:
		d.note = r.text
	case recordFree:
		d.freed.enter(Freed{block.Extent{Offset: r.a, Length: r.b}, string(r.text)})
	}
}

// record adds r to the journal, and applies it.
func (d *Draft) record(r record) error {
	var err error
	if d.logged > int64(2*len(d.written.all)*recordFixed+journalSlack)+d.freed.text {
		err = d.compact()
	}
	if err == nil {
		err = d.log(r.appendTo(nil))
	}
	if err != nil {
		return d.s.diskError(err)
	}
	d.apply(r)
	return nil
}

func (d *Draft) log(records []byte) error {
	_, err := d.journal.WriteAt(records, d.logged)
	if err == nil {
		d.logged += int64(len(records))
	}
	return err
}

// snapshot returns the shortest journal of the draft. Only its last record has the number,
// so that a part of it is not taken for the whole.
func (d *Draft) snapshot() []byte {
	out := record{kind: recordBegin, a: d.size, b: d.baseEnd, text: []byte(d.boot())}.appendTo(nil)
	for _, e := range d.written.all {
		out = record{kind: recordWrite, a: e.Offset, b: e.Length}.appendTo(out)
	}
	for _, p := range d.freed.parts {
		out = record{kind: recordFree, a: p.Offset, b: p.Length, text: []byte(p.Receipt)}.appendTo(out)
	}
	return record{kind: recordNote, number: d.number, text: d.note}.appendTo(out)
}

func (d *Draft) compact() error {
	cfg, name, short := d.s.cfg, d.name(journalSuffix), d.snapshot()
	if err := vfs.WriteFileAtomic(cfg.FS, d.dir(), d.name(tempSuffix), name, short); err != nil {
		return err
	}
	f, err := cfg.FS.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	_ = d.journal.Close() // it was replaced
	d.journal, d.logged = f, int64(len(short))
	return nil
}

func (d *Draft) replay() error {
	b, err := io.ReadAll(io.NewSectionReader(d.journal, 0, maxJournal))
	if err != nil {
		return err
	}
	for r, n := parseRecord(b); n > 0; r, n = parseRecord(b[d.logged:]) {
		if r.kind > recordFree {
			return fmt.Errorf("its journal has a record of the kind %d, from a later release", r.kind)
		}
		d.apply(r)
		d.logged += int64(n)
	}
	if first, _ := parseRecord(b); first.kind != recordBegin || string(first.text) != d.boot() {
		return errors.New("its journal is not of this start of the host")
	}
	return d.journal.Truncate(d.logged)
}
