package hdfsfs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protowire"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// fakeNameNode is a NameNode that answers calls as it is told: with a message,
// or with an exception. It does what a real one does not at a given moment.
func fakeNameNode(t *testing.T, answer func(method string, request []byte) (message []byte, exception string)) (address string) {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_ = talk(conn, answer) // until the store closes the connection
			}()
		}
	}()
	return l.Addr().String()
}

// talk answers the calls of one connection.
func talk(conn net.Conn, answer func(string, []byte) ([]byte, string)) error {
	if _, err := io.CopyN(io.Discard, conn, 7); err != nil {
		return err
	}
	for {
		var size [4]byte
		if _, err := io.ReadFull(conn, size[:]); err != nil {
			return err
		}
		p := make([]byte, binary.BigEndian.Uint32(size[:]))
		if _, err := io.ReadFull(conn, p); err != nil {
			return err
		}
		call, n := protowire.ConsumeBytes(p)
		header, m := protowire.ConsumeBytes(p[n:])
		id := int32(uint32(protowire.DecodeZigZag(field(call, 3).value)))
		if id < 0 {
			continue // the context of the connection
		}
		request, _ := protowire.ConsumeBytes(p[n+m:])
		message, exception := answer(string(field(header, 1).message), request)
		reply := packet(slices.Concat(number(1, uint64(id)), number(2, 0)), message)
		if exception != "" {
			reply = packet(slices.Concat(number(1, uint64(id)), number(2, 1), text(4, exception), text(5, "not me")))
		}
		if _, err := conn.Write(reply); err != nil {
			return err
		}
	}
}

type fieldValue struct {
	value   uint64
	message []byte
}

// field returns the last value of a field of a message.
func field(message []byte, want int) (v fieldValue) {
	_ = fields(message, func(num int, value uint64, message []byte) error {
		if num == want {
			v = fieldValue{value, message}
		}
		return nil
	})
	return v
}

func nested(num protowire.Number, message []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, num, protowire.BytesType), message)
}

// fileStatus is what a NameNode says of an empty file, or of something else.
func fileStatus(kind uint64, name string) []byte {
	return slices.Concat(number(1, kind), text(2, name), number(3, 0), nested(4, number(1, 0o644)), text(5, "o"), text(6, "g"),
		number(7, 1e12), number(8, 0), nested(12, slices.Concat(number(1, 0), number(3, 0), number(5, 1))))
}

// TestFailOverInAList hands over to another NameNode between two calls of a long
// listing, where the library repeats a request by itself: each name comes once.
func TestFailOverInAList(t *testing.T) {
	t.Parallel()
	const files, piece = 2*batch + 500, 300
	want := make([]string, files)
	for i := range want {
		want[i] = fmt.Sprintf("%05d", i)
	}
	dir := nested(1, fileStatus(isDir, ""))
	nameNode := func(serves func(after string) bool) func(string, []byte) ([]byte, string) {
		return func(method string, request []byte) ([]byte, string) {
			if method != methodListing {
				return dir, ""
			}
			after := string(field(request, 2).message)
			if !serves(after) {
				return nil, "org.apache.hadoop.ipc.StandbyException"
			}
			from := 0
			if after != "" {
				from = slices.Index(want, after) + 1
			}
			var list []byte
			for _, name := range want[from:min(from+piece, files)] {
				list = append(list, nested(1, fileStatus(isFile, name))...)
			}
			return nested(1, append(list, number(2, uint64(max(0, files-from-piece)))...)), ""
		}
	}
	for _, last := range []int{batch - 1, 2*batch - 1, piece - 1} {
		first := fakeNameNode(t, nameNode(func(after string) bool { return after < want[last] }))
		second := fakeNameNode(t, nameNode(func(string) bool { return true }))
		s, err := open(ufs.Config{URI: "hdfs://any", Options: map[string]string{"user": "u", "clients": "1", "namenodes": first + "," + second}})
		if err != nil {
			t.Fatal(err)
		}
		for _, recursive := range []bool{false, true} {
			var got []string
			for info, err := range s.List(t.Context(), "", ufs.ListOptions{Recursive: recursive}) {
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, info.Path)
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("handed over behind %s, recursive %v: %s", want[last], recursive, diff)
			}
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestOddEntries has entries that no test can make in a real HDFS: symbolic
// links, which its server does not allow, and a name that is not UTF-8.
func TestOddEntries(t *testing.T) {
	t.Parallel()
	const isLink = 3
	s, err := open(ufs.Config{URI: "hdfs://" + fakeNameNode(t, func(method string, request []byte) ([]byte, string) {
		switch src := string(field(request, 1).message); {
		case method != methodListing:
			return nested(1, fileStatus(isDir, "")), ""
		case src == "/dead":
			return nil, "java.io.IOException"
		default:
			return nested(1, slices.Concat(nested(1, fileStatus(isFile, "a")), nested(1, fileStatus(isLink, "b")), nested(1, fileStatus(isFile, "c\xff")),
				nested(1, fileStatus(isDir, "dead")), nested(1, fileStatus(isFile, "e")), number(2, 0))), ""
		}
	}), Options: map[string]string{"user": "u"}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if diff := cmp.Diff([]string{"a", "!b not supported", "!c\xff not supported", "!dead unavailable", "e"}, story(t, s, ufs.ListOptions{Recursive: true})); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{"a", "!b not supported", "!c\xff not supported", "dead", "e"}, story(t, s, ufs.ListOptions{})); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{"!dead unavailable", "e"}, story(t, s, ufs.ListOptions{Recursive: true, After: "c\xff"})); diff != "" {
		t.Error(diff)
	}
}

// story lists and says what happened, in order: files, and after a "!" what is
// left out, with its kind.
func story(t *testing.T, s *Store, opts ufs.ListOptions) []string {
	t.Helper()
	out := []string{}
	opts.LeftOut = func(o ufs.LeftOut) {
		out = append(out, "!"+o.Path+" "+errs.KindOf(o.Err).String())
		if !strings.Contains(o.Err.Error(), s.uri(o.Path)) {
			t.Errorf("%s: the error does not name it: %v", o.Path, o.Err)
		}
	}
	for info, err := range s.List(t.Context(), "", opts) {
		if err != nil {
			t.Fatalf("List(%+v): %v", opts, err)
		}
		out = append(out, info.Path)
	}
	return out
}

// TestLeftOut has directories that may not be read, and a snapshot, which is no
// part of the tree.
func TestLeftOut(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	for _, name := range []string{"a/1", "a/no/1", "a/no-1", "a/2", "no/1", "z"} {
		c.put(t, name, []byte(name), 1)
	}
	for _, name := range []string{"a/no", "no"} {
		if err := c.client.Chmod(c.dir+"/"+name, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.client.AllowSnapshots(c.dir); err != nil {
		t.Fatal(err)
	}
	if _, err := c.client.CreateSnapshot(c.dir, "s"); err != nil {
		t.Fatal(err)
	}
	s := c.open(t, nil, map[string]string{"user": "nobody"})
	want := []string{"a/1", "a/2", "a/no-1", "!a/no permission denied", "!no permission denied", "z"}
	for _, s.chunk = range []int{1 << 16, 1} {
		if diff := cmp.Diff(want, story(t, s, ufs.ListOptions{Recursive: true})); diff != "" {
			t.Error(diff)
		}
		for i, after := range []string{"a/1", "a/2", "a/no-1", "", "no", "z"} {
			if after == "" {
				continue // the directory's own name sorts before a/no-1
			}
			if diff := cmp.Diff(want[i+1:], story(t, s, ufs.ListOptions{Recursive: true, After: after})); diff != "" {
				t.Errorf("after %s: %s", after, diff)
			}
		}
	}
	var failure error
	for _, err := range s.List(t.Context(), "", ufs.ListOptions{Recursive: true}) {
		failure = err
	}
	if !errors.Is(failure, errs.Permission) || !strings.Contains(failure.Error(), "a/no") {
		t.Errorf("with nobody who is told: %v", failure)
	}
	if info, err := s.Stat(t.Context(), ".snapshot/s/z"); err != nil || info.Size != 1 {
		t.Errorf("a file of the snapshot: %+v, %v", info, err)
	}
}

// TestRouter has directories that only a Router knows: those above the mount
// points of its table.
func TestRouter(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.put(t, "real/f", []byte("one"), 1)
	c.put(t, "other/g", []byte("two"), 1)
	url, err := c.StartRouter(t.Context(), "/virtual/deep/a="+c.dir+"/real", "/virtual/b="+c.dir+"/other")
	if err != nil {
		t.Fatal(err)
	}
	s, err := open(ufs.Config{URI: url + "/virtual", Options: c.options(nil)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	s.nameNode.budget = 3 * time.Minute // it waits for the Router to know its NameNode
	for end := time.Now().Add(3 * time.Minute); ; time.Sleep(10 * time.Millisecond) {
		if _, err := s.Stat(t.Context(), "b/g"); err == nil {
			break
		} else if time.Now().After(end) {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"", "deep", "deep/a", "b"} {
		if info, err := s.Stat(t.Context(), name); err != nil || info.Type != ufs.Dir {
			t.Errorf("%q: %+v, %v", name, info, err)
		}
	}
	for _, name := range []string{"none", "deep/none", "deep/a/none"} {
		if _, err := s.Stat(t.Context(), name); !errors.Is(err, errs.NotFound) {
			t.Errorf("%q: %v", name, err)
		}
	}
	if diff := cmp.Diff([]string{"b", "deep"}, story(t, s, ufs.ListOptions{})); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{"b/g", "deep/a/f"}, story(t, s, ufs.ListOptions{Recursive: true})); diff != "" {
		t.Error(diff)
	}
	o := object(t, s, "deep/a/f")
	if got, err := readAll(t.Context(), s, o, block.Extent{Length: o.Length}); err != nil || string(got) != "one" {
		t.Errorf("%q, %v", got, err)
	}
}
