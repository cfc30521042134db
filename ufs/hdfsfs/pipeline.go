package hdfsfs

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/colinmarc/hdfs/v2"
	"google.golang.org/protobuf/proto"

	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

const (
	copySize      = 256 << 10 // what is read from a body at once
	writeAttempts = 5
	// writeTimeoutFactor is how many times datanode_timeout a pipeline may be silent: it waits
	// for the disks of all replicas.
	writeTimeoutFactor = 10
)

// upload is the writing of one temporary file. The library cannot mend a pipeline of
// DataNodes, so that after a failure the file is written anew without the suspect.
type upload struct {
	store *Store
	path  string
	mode  fs.FileMode
	body  io.ReaderAt
	size  int64
	like  *hdfs.FileStatus // the version whose layout it keeps; nil: none

	created *hdfs.FileStatus // the empty file of the last attempt
	suspect []byte           // a field of addBlock that leaves out a DataNode
}

func (u *upload) run(ctx context.Context) error {
	pauses := wait.Doubling(firstPause, maxPause, 0.5)
	var firstRefusal time.Time
	for n := 1; ; n++ {
		if err := u.store.unlink(ctx, u.path); err != nil { // which also waits for a NameNode
			return err
		}
		err := u.attempt(ctx)
		// A NameNode that refuses, as in safe mode, is no DataNode's fault, and takes time to pass.
		refused := errors.As(err, new(hdfs.Error))
		if refused && firstRefusal.IsZero() {
			firstRefusal = time.Now()
		}
		mayWait := refused && time.Since(firstRefusal) < u.store.nameNode.budget
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, fs.ErrNotExist):
			return errTempGone()
		case !isTransient(err), n >= writeAttempts && !mayWait:
			return err
		case !refused:
			u.blame(ctx, n)
		case wait.For(ctx, pauses.NextBackOff()) != nil:
			return ctx.Err()
		}
	}
}

func errTempGone() error {
	return errs.E(errs.Unavailable, "", "", errors.New("the temporary file or its directory was removed while it was written"))
}

// attempt has a client of its own, so that a long file keeps nobody waiting, and its
// lease ends with it.
func (u *upload) attempt(ctx context.Context) error {
	s := u.store
	if err := s.limiter.Request(ctx); err != nil {
		return err
	}
	s.observer.Request(ufs.OpPut)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c := &client{node: s.nameNode}
	options := s.nameNode.options(c)
	options.UseDatanodeHostname = s.nameNode.settings.useHostname
	options.DatanodeDialFunc = func(_ context.Context, _, address string) (net.Conn, error) { return s.dialPipeline(ctx, address) }
	err := c.use(ctx, extras{}, func() (err error) {
		c.hdfs, err = hdfs.NewClient(options)
		return err
	})
	if err != nil {
		return err
	}
	defer c.close()
	var w *hdfs.FileWriter
	name := s.path(u.path)
	err = c.use(ctx, replicated(), func() (err error) {
		if w, err = createFile(c.hdfs, name, u.mode, u.like); err != nil {
			return err
		}
		u.created, err = statusOf(c.hdfs, name)
		return err
	})
	if err == nil {
		err = keepPolicy(ctx, c, name, u.created, u.like)
	}
	if err != nil {
		return err
	}
	more := extras{method: methodAddBlock, fields: append(s.dead.fields(), u.suspect...), last: new(lastBlock)}
	return c.use(ctx, more, func() error {
		if err := u.copy(ctx, w); err != nil {
			cancel()
			_ = w.Close() // fails, and ends the library's goroutines
			return err
		}
		return u.awaitReports(ctx, w.Close)
	})
}

func (u *upload) copy(ctx context.Context, w io.Writer) error {
	buf := u.store.windows.Get().(*[maxWindow]byte) //nolint:forcetypeassert // nothing else is in it
	defer u.store.windows.Put(buf)
	for offset := int64(0); offset < u.size; offset += copySize {
		piece := buf[:min(copySize, u.size-offset)]
		if err := ufs.ReadBody(u.body, piece, offset); err != nil {
			return err
		}
		err := u.awaitReports(ctx, func() error {
			n, err := w.Write(piece)
			piece = piece[n:]
			return err
		})
		if err != nil {
			return fmt.Errorf("send to DataNodes: %w", err)
		}
	}
	return nil
}

// awaitReports repeats a step while the NameNode refuses the next block, or the end of the
// file, because the DataNodes have not yet reported the blocks before.
func (u *upload) awaitReports(ctx context.Context, step func() error) error {
	pauses, end := wait.Doubling(2*time.Millisecond, maxPause, 0.5), time.Now().Add(u.store.nameNode.budget)
	for {
		err := step()
		var remote hdfs.Error
		early := hdfs.IsErrReplicating(err) || errors.As(err, &remote) && remote.Exception() == notReplicatedYet
		if !early || time.Now().After(end) {
			return err
		}
		if err := wait.For(ctx, pauses.NextBackOff()); err != nil {
			return err
		}
	}
}

// blame looks for the DataNodes that made an attempt fail: those of the last block that
// take no connection, or else each of them in turn.
func (u *upload) blame(ctx context.Context, attempt int) {
	const fieldExcludeNodes = 4
	s := u.store
	st, _ := s.status(ctx, u.path, extras{located: true}) // without it nobody is blamed
	alive, dead := map[string][]byte{}, map[string][]byte{}
	for _, node := range st.GetLocations().GetLastBlock().GetLocs() {
		host := node.GetId().GetIpAddr()
		if s.nameNode.settings.useHostname {
			host = node.GetId().GetHostName()
		}
		address := net.JoinHostPort(host, strconv.Itoa(int(node.GetId().GetXferPort())))
		message, err := proto.Marshal(node)
		if err != nil {
			continue
		}
		field := bytesField(fieldExcludeNodes, message)
		if conn, err := s.dial(ctx, "tcp", address); err == nil {
			alive[address] = field
			_ = conn.Close() // unused
		} else {
			dead[address] = field
		}
	}
	u.suspect = nil
	switch {
	case len(alive) == 0 || ctx.Err() != nil: // the fault may well be here
	case len(dead) > 0:
		s.dead.add(dead)
	case len(alive) > 1:
		u.suspect = alive[slices.Sorted(maps.Keys(alive))[attempt%len(alive)]]
	}
}

// deadNodes are DataNodes that new blocks avoid for a while: a NameNode takes ten minutes
// to give one up.
type deadNodes struct {
	mu    sync.Mutex
	nodes map[string][]byte // fields of addBlock, by address
	until time.Time
}

func (d *deadNodes) add(nodes map[string][]byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Now().After(d.until) {
		d.nodes, d.until = map[string][]byte{}, time.Now().Add(time.Minute)
	}
	maps.Copy(d.nodes, nodes)
}

func (d *deadNodes) fields() []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Now().After(d.until) {
		return nil
	}
	return slices.Concat(slices.Collect(maps.Values(d.nodes))...)
}

// dialPipeline connects the library to the first DataNode of a block, until ctx ends.
func (s *Store) dialPipeline(ctx context.Context, address string) (net.Conn, error) {
	conn, err := s.dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if to, ok := conn.RemoteAddr().(*net.TCPAddr); ok && s.nameNode.settings.protectedData && to.Port >= 1024 {
		return nil, cmp.Or(errSASL(), conn.Close())
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // the block is given up
	return &pipelineConn{Conn: conn, stop: stop, timeout: writeTimeoutFactor * s.nameNode.settings.dataNodeTimeout}, nil
}

// pipelineConn is a connection that the library writes a block through. It adds
// deadlines, and has the DataNodes sync the block.
type pipelineConn struct {
	net.Conn
	stop    func() bool
	timeout time.Duration
}

// Read reads acknowledgments, which the library waits for only while a packet lacks one.
func (c *pipelineConn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.timeout)); err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(p)
	if err != nil {
		_ = c.Conn.Close() // so that Write waits no longer
	}
	return n, err
}

// Write sends one whole packet. A failure shows at the end of the block, as a missing
// acknowledgment: if Write itself failed, the library would leak a goroutine.
func (c *pipelineConn) Write(p []byte) (int, error) {
	err := c.SetWriteDeadline(time.Now().Add(c.timeout))
	if err == nil {
		_, err = c.Conn.Write(withSync(p))
	}
	if err != nil {
		_ = c.Conn.Close() // Read tells
	}
	return len(p), nil
}

// Close ends the connection.
func (c *pipelineConn) Close() error {
	c.stop()
	return c.Conn.Close()
}

// withSync asks for an fsync in the last packet of a block, which is two lengths and a
// header without data. Anything else is returned as it is.
func withSync(packet []byte) []byte {
	const lengths, noData, fieldLast, fieldSync = 6, 4, 3, 5
	if len(packet) < lengths || binary.BigEndian.Uint32(packet) != noData {
		return packet
	}
	last := false
	err := fields(packet[lengths:], func(num int, value uint64, _ []byte) error {
		last = last || num == fieldLast && value != 0
		return nil
	})
	if err != nil || !last {
		return packet
	}
	packet = slices.Concat(packet, varintField(fieldSync, 1))
	binary.BigEndian.PutUint16(packet[4:], uint16(len(packet)-lengths))
	return packet
}
