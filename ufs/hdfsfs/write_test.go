package hdfsfs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

func TestWriter(t *testing.T) {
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
	c := newCluster(t)
	w, _ := c.writing(t, nil)
	w.Create(t, "f", "x")
	for end := time.Now().Add(time.Minute); c.fsyncs(t) == 0; <-time.After(200 * time.Millisecond) { // the figures lag by 10 s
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

// lagging is a body that ends its first attempts with the error of a NameNode which has not
// yet heard of a block. A real one cannot be made to lag on demand.
type lagging struct{ attempts int }

func (l *lagging) ReadAt(p []byte, _ int64) (int, error) {
	if l.attempts--; l.attempts >= 0 {
		return 0, notReplicatedYet{}
	}
	return copy(p, "data"), nil
}

type notReplicatedYet struct{}

func (notReplicatedYet) Error() string   { return "not replicated yet" }
func (notReplicatedYet) Method() string  { return "addBlock" }
func (notReplicatedYet) Desc() string    { return "ERROR_APPLICATION" }
func (notReplicatedYet) Message() string { return "" }
func (notReplicatedYet) Exception() string {
	return "org.apache.hadoop.hdfs.server.namenode.NotReplicatedYetException"
}

func TestWriteWaitsForALaggingNameNode(t *testing.T) {
	w, _ := newCluster(t).writing(t, nil)
	info, err := w.Put(t.Context(), ufstest.NewDraft("f"), ufs.Absent, &lagging{attempts: writeAttempts + 1}, 4)
	ufstest.Must(t, err)
	w.Want(t, info, "data")
}

// loseAnswers relays to a NameNode. It cuts the connection in place of the answer to
// the next request that has all the words that it is given.
func loseAnswers(t *testing.T, upstream string, words *atomic.Pointer[[2]string]) (address string) {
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
			_, _ = io.Copy(to, bytes.NewReader(buf[:n])) // the other direction sees the end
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
			all.Go(func() { relay(near, far, func([]byte) bool { return !lose.Load() }) })
			all.Go(func() {
				relay(far, near, func(p []byte) bool {
					w := words.Load()
					lose.Store(w != nil && bytes.Contains(p, []byte(w[0])) && bytes.Contains(p, []byte(w[1])) && words.CompareAndSwap(w, nil))
					return true
				})
			})
		}
	})
	return l.Addr().String()
}

func TestWriteWithLostAnswers(t *testing.T) {
	c, ctx := newCluster(t), t.Context()
	var words atomic.Pointer[[2]string]
	w, _ := c.writing(t, map[string]string{optNameNodes: loseAnswers(t, c.Address(), &words)})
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

func TestWriteAfterKilledWriters(t *testing.T) {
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
