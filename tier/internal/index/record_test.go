package index

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/block"
)

// vector is one record of testdata/records.json.
type vector struct {
	Name   string `json:"name"`
	Fields Record `json:"fields"`
	Frame  string `json:"frame"` // hexadecimal
}

func testRecords() []vector {
	const path, tag, length = "data/träin/0001.tar", `"9b2cf535f27731c974343645a3985328"`, 3*block.PageSize + 5
	id := block.DeriveFileID(1, path, tag, length, block.DefaultBlockSize)
	return []vector{
		{Name: "part", Fields: Record{
			Type: TypePart, Kind: KindCached, Serial: 7, File: id, MountID: 1,
			Length: length, BlockSize: block.DefaultBlockSize, Path: []byte(path), Tag: []byte(tag),
		}},
		{Name: "replica part", Fields: Record{
			Type: TypePart, Kind: KindReplica, Serial: 1 << 40, File: id,
			Length: 1, BlockSize: block.PageSize, Path: []byte{}, Tag: []byte{},
		}},
		{Name: "pages", Fields: Record{
			Type: TypePages, Kind: KindCached, Flags: FlagVisited, Serial: 7, BlockLength: uint32(length),
			First: 2, Count: 2, CRCs: []uint32{0xdeadbeef, 1},
		}},
		{Name: "replica pages", Fields: Record{
			Type: TypePages, Kind: KindReplica, Serial: 9, Block: 4, BlockLength: 1,
			Count: 1, CRCs: []uint32{0xffffffff},
		}},
		{Name: "drop pages", Fields: Record{Type: TypeDropPages, Serial: 7, Block: 2, First: 1, Count: 255}},
		{Name: "drop part", Fields: Record{Type: TypeDropPart, Serial: 7}},
		{Name: "checkpoint", Fields: Record{Type: TypeCheckpoint, Segment: 3, Offset: 4096, UnixMS: 1_700_000_000_000}},
		{Name: "clean checkpoint", Fields: Record{Type: TypeCheckpoint, Flags: FlagClean, Segment: 3, Offset: 64}},
		{Name: "end", Fields: Record{Type: TypeEnd, Records: 12}},
		{Name: "metadata", Fields: Record{Type: TypeMetadata, Serial: 7, Metadata: []byte("\x01\x80\xc4\x9f\xd5\x0c\x00\x1b")}},
		{Name: "block kind", Fields: Record{Type: TypeBlockKind, Kind: KindReplica, Serial: 7, Block: 3}},
	}
}

// TestRecordVectors compares the encoding with testdata/records.json, which
// other implementations can read. UPDATE=1 writes it anew; a change there is
// a new format.
func TestRecordVectors(t *testing.T) {
	name := filepath.Join("testdata", "records.json")
	vectors := testRecords()
	for i := range vectors {
		vectors[i].Frame = hex.EncodeToString(AppendFrame(nil, &vectors[i].Fields))
	}
	got, err := json.MarshalIndent(map[string]any{
		"header":  hex.EncodeToString(Header{Magic: SegmentMagic, Seq: 5, Boot: [16]byte{1, 2, 3}}.Encode()),
		"records": vectors,
	}, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	got = append(got, '\n')
	if os.Getenv("UPDATE") != "" {
		if err := os.WriteFile(name, got, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), string(got)); diff != "" {
		t.Fatal(diff)
	}
	for _, v := range vectors {
		frame, err := hex.DecodeString(v.Frame)
		if err != nil {
			t.Fatal(err)
		}
		var r Record
		if err := decodeRecord(frame[FrameHeaderSize:], &r); err != nil {
			t.Fatalf("%s: %v", v.Name, err)
		}
		if len(r.CRCs) == 0 {
			r.CRCs = nil
		}
		if diff := cmp.Diff(v.Fields, r); diff != "" {
			t.Fatalf("%s: %s", v.Name, diff)
		}
	}
}

func TestRecordsOfNewerReleases(t *testing.T) {
	frame := AppendFrame(nil, &Record{Type: TypeDropPart, Serial: 1})[FrameHeaderSize:]
	var r Record
	frame[0] = 99
	if err := decodeRecord(frame, &r); !errors.Is(err, errNewer) {
		t.Fatal(err)
	}
	frame[0] = typeOptional + 5
	if err := decodeRecord(frame, &r); err != nil {
		t.Fatal(err)
	}
	h := Header{Magic: SegmentMagic}.Encode()
	h[8] = 2
	copy(h[12:16], []byte{0, 0, 0, 0})
	sum := block.Checksum(h)
	h[12], h[13], h[14], h[15] = byte(sum), byte(sum>>8), byte(sum>>16), byte(sum>>24)
	if _, err := decodeHeader(h, SegmentMagic); !errors.Is(err, errNewer) {
		t.Fatal(err)
	}
}

// TestReservedBytes: a kind or a reserved byte that this release does not write is of a newer one.
func TestReservedBytes(t *testing.T) {
	part, pages := testRecords()[0].Fields, testRecords()[2].Fields
	for _, tc := range []struct {
		record Record
		at     int
		value  byte
	}{{part, 1, 2}, {part, 1, 3}, {part, 2, 5}, {pages, 1, 2}, {pages, 1, 3}, {pages, 12, 3}} {
		payload := AppendFrame(nil, &tc.record)[FrameHeaderSize:]
		payload[tc.at] = tc.value
		if err := decodeRecord(payload, &Record{}); !errors.Is(err, errNewer) {
			t.Errorf("type %d with %d at byte %d: %v", tc.record.Type, tc.value, tc.at, err)
		}
	}
}

// FuzzDecodeRecord: no input makes the decoder panic or take more memory than
// the input is long, and what it accepts is encoded to the same bytes.
func FuzzDecodeRecord(f *testing.F) {
	for _, v := range testRecords() {
		f.Add(AppendFrame(nil, &v.Fields)[FrameHeaderSize:])
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		var r Record
		if err := decodeRecord(payload, &r); err != nil || r.Type >= typeOptional {
			return
		}
		if 4*cap(r.CRCs) > 2*len(payload)+64 {
			t.Fatalf("%d checksums from %d bytes", cap(r.CRCs), len(payload))
		}
		if again := AppendFrame(nil, &r)[FrameHeaderSize:]; !bytes.Equal(again, payload) {
			t.Fatalf("%x became %x", payload, again)
		}
	})
}

// FuzzReadRecords: no file makes the reader panic, fail or read past what it
// says is good.
func FuzzReadRecords(f *testing.F) {
	file := Header{Magic: SegmentMagic, Seq: 1}.Encode()
	for _, v := range testRecords() {
		file = AppendFrame(file, &v.Fields)
	}
	f.Add(file)
	f.Add(append(file, 0, 0, 0, 0, 0, 0, 0, 0, 0))
	f.Add(file[:len(file)-3])
	f.Fuzz(func(t *testing.T, file []byte) {
		last := int64(HeaderSize)
		valid, torn, err := ReadRecords(bytes.NewReader(file), SegmentMagic, func(_ *Record, end int64) error {
			if end <= last || end > int64(len(file)) {
				t.Fatalf("record ends at %d, after %d, of %d", end, last, len(file))
			}
			last = end
			return nil
		})
		if err != nil && !errors.Is(err, errNewer) {
			t.Fatal(err)
		}
		if valid > int64(len(file)) || valid != 0 && valid != last {
			t.Fatalf("valid %d, last record %d, torn %v", valid, last, torn)
		}
	})
}
