package hdfsfs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

func TestWriter(t *testing.T) {
	t.Parallel()
	ufstest.RunWriter(t, func(t *testing.T) ufstest.Fixture { t.Helper(); return newCluster(t).fixture(t, 1<<16) })
}

func (c *cluster) writing(t *testing.T, options map[string]string) (ufstest.Writing, *Store) {
	t.Helper()
	w := c.fixture(t, 1<<16).Writing(t, options)
	s, _ := ufs.As[*Store](w.Store)
	return w, s
}

// fsyncs returns how often the DataNodes have synced a block.
func (c *cluster) fsyncs(t *testing.T) (sum int) {
	t.Helper()
	for i := 1; i <= 3; i++ {
		at := netip.MustParseAddrPort(c.dataNode(t, i))
		url := "http://" + netip.AddrPortFrom(at.Addr(), at.Port()+1).String() + "/jmx?qry=Hadoop:service=DataNode,name=DataNodeActivity*"
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
		ufstest.Must(t, err)
		resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
		ufstest.Must(t, err)
		var answer struct {
			Beans []struct {
				Count int `json:"FsyncCount"`
			} `json:"beans"`
		}
		ufstest.Must(t, errors.Join(json.NewDecoder(resp.Body).Decode(&answer), resp.Body.Close()))
		for _, bean := range answer.Beans {
			sum += bean.Count
		}
	}
	return sum
}

// Nothing else in these tests has a DataNode sync.
func TestWriteIsSynced(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	w, _ := c.writing(t, nil)
	w.Create(t, "f", "x")
	for end := time.Now().Add(time.Minute); c.fsyncs(t) == 0; <-time.After(200 * time.Millisecond) { // the figures lag
		if time.Now().After(end) {
			t.Fatal("no DataNode has synced a block")
		}
	}
}

// breakingConn is closed when it is to send the first packet of bytes.
type breakingConn struct{ net.Conn }

func (c breakingConn) Write(p []byte) (int, error) {
	if len(p) > 32<<10 {
		return 0, errors.Join(net.ErrClosed, c.Close())
	}
	return c.Conn.Write(p)
}

func TestWriteAroundBadDataNodes(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"refuses", "breaks"} {
		w, s := newCluster(t).writing(t, nil)
		dial, bad := s.dial, ""
		s.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			first := bad == ""
			if first {
				bad = address
			}
			if address == bad && how == "refuses" {
				return nil, errors.New("connection refused")
			}
			conn, err := dial(ctx, network, address)
			if first && err == nil {
				conn = breakingConn{conn}
			}
			return conn, err
		}
		data := ufstest.Text(1, 8*blockSize+1)
		info := w.Create(t, "f", data)
		s.dial = dial
		w.Want(t, info, data)
	}
}

// call is a request on its way to a NameNode.
type call struct {
	method string
	packet []byte
	id     uint64
	answer []byte // given in place of the NameNode, which is not asked
	lose   bool   // the NameNode is asked, and the connection cut in place of its answer
}

func parseCall(p []byte) *call {
	head, n := protowire.ConsumeBytes(p[min(4, len(p)):])
	if n < 0 {
		return &call{}
	}
	header, _ := protowire.ConsumeBytes(p[4+n:])
	return &call{method: string(field(header, 1).message), packet: p, id: uint64(protowire.DecodeZigZag(field(head, 3).value))}
}

func (c *call) throw(exception, message string) {
	c.answer = packet(slices.Concat(number(1, c.id), number(2, 1), text(4, exception), text(5, message)))
}

// intercepted opens the test's directory through a relay that shows each call to decide,
// one at a time.
func (c *cluster) intercepted(t *testing.T, decide func(*call)) ufstest.Writing {
	t.Helper()
	var mu sync.Mutex
	w, _ := c.writing(t, map[string]string{optNameNodes: relayCalls(t, c.Address(), func(c *call) {
		mu.Lock()
		defer mu.Unlock()
		decide(c)
	})})
	return w
}

// putOnce writes a file of several blocks, and fails if it is begun a second time.
func putOnce(t *testing.T, w ufstest.Writing, name string, size int) {
	t.Helper()
	data, begun := ufstest.Text(1, size), false
	body := ufstest.BodyFunc(func(p []byte, offset int64) (int, error) {
		if offset == 0 && begun {
			return 0, errs.E(errs.Invalid, "", "", errors.New("the file is written a second time"))
		}
		begun = true
		return copy(p, data[offset:]), nil
	})
	info, err := w.Put(t.Context(), ufstest.NewDraft(name), ufs.Absent, body, int64(size))
	ufstest.Must(t, err)
	w.Want(t, info, data)
}

func TestWriteWaitsForBlockReports(t *testing.T) {
	t.Parallel()
	calls := map[string]int{}
	w := newCluster(t).intercepted(t, func(c *call) {
		calls[c.method]++
		switch n := calls[c.method]; {
		case c.method == methodAddBlock && n%3 != 1: // twice for each block but the first
			c.throw(notReplicatedYet, "not replicated yet")
		case c.method == methodComplete && n <= 2:
			c.answer = packet(slices.Concat(number(1, c.id), number(2, 0)), number(1, 0))
		}
	})
	putOnce(t, w, "f", 2*blockSize+1)
}

func TestWriteWithLateReportsAndWithoutACLs(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	h := testenv.StartHDFS(t, 1, "dfs.blocksize=1m", "dfs.blockreport.incremental.intervalMsec=1000", "dfs.namenode.acls.enabled=false")
	w, _ := (&cluster{HDFS: h, client: h.Client(t), dir: "/"}).writing(t, nil)
	putOnce(t, w, "two", blockSize+1)
	putOnce(t, w, "four", 4*blockSize)
	w.Want(t, w.Write(t, ufstest.NewDraft("f"), w.Create(t, "f", "one").Tag, "two"), "two")
}

// relayCalls relays to a NameNode.
func relayCalls(t *testing.T, upstream string, decide func(*call)) (address string) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	ufstest.Must(t, err)
	var all sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); all.Wait() })
	relay := func(to, from net.Conn, pass func([]byte) bool) {
		defer to.Close()
		defer from.Close()
		for buf := make([]byte, 64<<10); ; {
			n, err := from.Read(buf)
			if err != nil || !pass(buf[:n]) {
				return
			}
		}
	}
	all.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := new(net.Dialer).DialContext(t.Context(), "tcp", upstream)
			if err != nil {
				_ = near.Close()
				return
			}
			var lose atomic.Bool
			send := func(to net.Conn, p []byte) bool {
				_, err := to.Write(p)
				return err == nil
			}
			all.Go(func() { relay(near, far, func(p []byte) bool { return !lose.Load() && send(near, p) }) })
			all.Go(func() {
				relay(far, near, func(p []byte) bool {
					c := parseCall(p)
					if decide(c); c.answer != nil {
						return send(near, c.answer)
					}
					lose.Store(c.lose)
					return send(far, p)
				})
			})
		}
	})
	return l.Addr().String()
}

func TestWriteWithLostAnswers(t *testing.T) {
	t.Parallel()
	c, ctx := newCluster(t), t.Context()
	var words atomic.Pointer[[2]string]
	w := c.intercepted(t, func(c *call) {
		next := words.Load()
		c.lose = next != nil && c.method == next[0] && bytes.Contains(c.packet, []byte(next[1])) && words.CompareAndSwap(next, nil)
	})
	lose := func(method, name string) {
		t.Helper()
		if left := words.Swap(&[2]string{method, c.dir + "/" + name}); left != nil {
			t.Fatalf("there was no request %q", *left)
		}
	}
	var info ufs.Info
	for _, method := range []string{"rename2", "create", "addBlock", "complete", "rename2"} {
		lose(method, "")
		info = w.Write(t, ufstest.NewDraft("f"), info.Tag, method)
		w.Want(t, info, method)
	}
	lose("rename2", "g")
	info, err := w.Rename(ctx, info, ufstest.NewDraft("g"), ufs.Absent)
	ufstest.Must(t, err)
	lose("delete", "g")
	ufstest.Must(t, w.Remove(ctx, info, false))
	lose("mkdirs", "")
	_, err = w.Mkdir(ctx, "dir", attr.Change{})
	ufstest.Must(t, err)
	lose("nothing more", "")
	if left, err := c.client.ReadDir(c.dir); err != nil || len(left) != 1 {
		t.Errorf("HDFS has %v (%v), want the directory alone", left, err)
	}
}

// Only a rename without a final answer leaves it open whether a file was written.
func TestWriteUnconfirmed(t *testing.T) {
	t.Parallel()
	const unknown = "java.net.SocketTimeoutException"
	for _, tc := range []struct {
		name        string
		rename      func(*call)
		then        string // before the store looks what has become of its rename
		unconfirmed bool
		left        string
	}{
		{"overtaken", func(c *call) { c.lose = true }, "replace", true, "theirs"},
		{"canceled", func(c *call) { c.lose = true }, "cancel", true, "new"},
		{"look fails", func(c *call) { c.lose = true }, "throw", true, "new"},
		{"router", func(c *call) { c.throw(unknown, "") }, "", true, "old"},
		{"refused", func(c *call) { c.throw("org.apache.hadoop.security.AccessControlException", "") }, "", false, "old"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, then := newCluster(t), ""
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			c.put(t, "f", []byte("old"), 1)
			w := c.intercepted(t, func(r *call) {
				if r.method == "rename2" {
					tc.rename(r)
					then = tc.then
				}
				if r.method != methodInfo {
					return
				}
				switch then {
				case "replace":
					if err := testenv.PutHDFS(c.client, c.dir+"/f", []byte("theirs"), blockSize, 1); err != nil {
						t.Error(err)
					}
				case "cancel":
					cancel()
					r.lose = true
				case "throw":
					r.throw(unknown, "")
				}
				then = ""
			})
			old, err := w.Store.Stat(ctx, "f")
			ufstest.Must(t, err)
			err = w.Try(ctx, "f", old.Tag, "new")
			if err == nil || errors.Is(err, errs.Stale) || errors.Is(err, ufs.ErrUnconfirmed) != tc.unconfirmed {
				t.Errorf("got %v, want unconfirmed: %v", err, tc.unconfirmed)
			}
			now, err := w.Store.Stat(t.Context(), "f")
			ufstest.Must(t, err)
			w.Want(t, now, tc.left)
		})
	}
}

func TestWriteAfterKilledWriters(t *testing.T) {
	t.Parallel()
	c, ctx := newCluster(t), t.Context()
	w, s := c.writing(t, nil)
	d, dir := ufstest.NewDraft("dir/f"), ufs.Info{Path: "dir", Type: ufs.Dir}
	finish := w.Halfway(t, d, ufs.Absent)
	if err := w.Remove(ctx, dir, false); !errors.Is(err, errs.NotEmpty) {
		t.Errorf("removing a directory in which a file is written: %v", err)
	}
	ufstest.Must(t, w.Abandon(ctx, d))
	if finish() == nil {
		t.Error("an abandoned Put has succeeded")
	}
	file := w.Write(t, d, ufs.Absent, "x")
	c.put(t, "dir/"+ufs.TempPrefix+"killed", []byte("x"), 1)
	_, since, err := s.lock(ctx, lockPath(file.Path))
	ufstest.Must(t, err)
	s.lockLife = 2 * time.Second
	ufstest.Must(t, w.Remove(ctx, file, false))
	if waited := time.Since(since); waited < s.lockLife {
		t.Errorf("a lock was broken after %v", waited)
	}
	s.lockLife = lockLife
	ufstest.Must(t, w.Remove(ctx, dir, false))
}

func TestWriteOwners(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	ufstest.Must(t, c.client.Chmod(c.dir, 0o777))
	d := ufstest.NewDraft("theirs")
	d.Attr = attr.Change{UID: new(uint32(54321)), GID: new(uint32(54322)), Mode: new(uint32(0o444))}
	w, _ := c.writing(t, nil)
	next := w.Write(t, ufstest.NewDraft(d.Path), w.Write(t, d, ufs.Absent, "one").Tag, "two")
	if next.Attr.UID != 54321 || next.Attr.GID != 54322 {
		t.Errorf("the next version has %+v", next.Attr)
	}
	w, s := c.writing(t, map[string]string{optUser: "guest-of-the-test"})
	d.Path = "dir/ours"
	if got := w.Write(t, d, ufs.Absent, "x").Attr; got.UID == 54321 || got.Mode != 0o444 {
		t.Errorf("the guest's file has %+v", got)
	}
	if _, err := s.SetAttr(t.Context(), d.Path, d.Attr); !errors.Is(err, errs.Permission) {
		t.Errorf("chown by the guest: %v", err)
	}
	ufstest.Must(t, c.client.Chmod(c.dir, 0o755))
	if _, err := w.Probe(t.Context()); !errors.Is(err, errs.Permission) {
		t.Errorf("Probe of a directory of somebody else: %v", err)
	}
}
