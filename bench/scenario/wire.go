package scenario

import (
	"cmp"
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/block"
	"millrace/blockio"
	"millrace/test/harness"
)

// The phases of Wire and TLS.
const bySendfile, bySummedSendfile, byWorker, byPages = "sendfile and read", "the same with a checksum", "worker", "worker, 4 KiB"

// Wire measures the data plane: one TCP connection to a worker, on loopback and on another host.
// Beside it, a server does nothing but sendfile, and a client nothing but read. All bytes are in
// the page cache.
func Wire(big rig.Dataset, pages int) work.Row {
	return work.Row{
		Name: "wire", Fixed: true, Stored: []rig.Dataset{big}, NoMount: true,
		Systems: []system.System{system.Layout{}.Named("loopback"), system.Layout{Apart: true}.Named("two-hosts")},
		Work: work.Steps(
			work.Untimed(sendfile(big, false)), work.Phase(bySendfile, sendfile(big, false)), work.Phase(bySummedSendfile, sendfile(big, true)),
			work.Warm(big), fromWorker(big, pages)),
		Targets: []score.Target{
			score.MachineCPU().In(byWorker).BesidePhase(bySendfile).AtMost(1.2),
			score.MachineCPU().In(byWorker).On("loopback").BesidePhase(bySummedSendfile).AtMost(1.2),
			score.MachineCPU().In(byPages).On("loopback").AtMost(12),
		},
	}
}

// TLS measures that connection without security, with it, and with file data left unencrypted.
func TLS(big rig.Dataset, pages int) work.Row {
	trusted := system.Layout{TLS: true, Configure: func(cfg *harness.Config) error {
		cfg.Env = append(cfg.Env, "MILLRACE_SECURITY_UNENCRYPTED_NETWORKS=127.0.0.0/8")
		return nil
	}}
	return work.Row{
		Name: "tls", Fixed: true, Stored: []rig.Dataset{big}, NoMount: true,
		Systems: []system.System{system.Layout{}.Named("plain"), system.Layout{TLS: true}.Named("tls"), trusted.Named("unencrypted")},
		Work:    work.Steps(work.Warm(big), fromWorker(big, pages)),
		Targets: []score.Target{
			score.MachineCPU().In(byWorker).On("tls").AtMost(2), score.MachineCPU().In(byPages).On("tls").AtMost(17),
			score.MachineCPU().In(byWorker).On("unencrypted").Beside("plain").AtMost(1.2),
		},
	}
}

func fromWorker(big rig.Dataset, pages int) work.Workload {
	const mib = 1 << 20
	size := big.Bytes() / mib * mib
	return func(ctx context.Context, t *work.Turn) error {
		conn, handle, err := openAtWorker(ctx, t, "/"+big.Objects[0].Key)
		if err != nil {
			return err
		}
		read := func(amount work.Amount, piece int64, inFlight int) work.Workload {
			buffers := slices.Collect(slices.Chunk(make([]byte, int(piece)*inFlight), int(piece)))
			return func(ctx context.Context, t *work.Turn) error {
				return t.Measure(ctx, amount, func() error {
					return work.Each(ctx, int(amount.N), inFlight, func(ctx context.Context, reader, i int) error {
						_, err := conn.ReadAt(ctx, handle, buffers[reader], int64(i)*piece%size, blockio.ReadOptions{})
						return err
					})
				})
			}
		}
		bulk := read(work.Bytes(size), mib, 4)
		return work.Steps(work.Untimed(bulk), work.Phase(byWorker, bulk), work.Phase(byPages, read(work.Count(pages, "reads"), 4<<10, 64)))(ctx, t)
	}
}

func openAtWorker(ctx context.Context, t *work.Turn, name string) (_ *blockio.Conn, handle uint32, _ error) {
	c, err := t.Client(ctx, nil)
	if err != nil {
		return nil, 0, err
	}
	f, err := c.Open(ctx, name)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()
	cfg := blockio.DefaultClientConfig()
	cfg.Security = t.Cluster.Admin
	conn, err := blockio.Dial(ctx, "tcp", t.Cluster.Workers()[0].Address("data"), cfg)
	if err != nil {
		return nil, 0, err
	}
	t.Defer(conn.Close)
	handle, err = conn.Open(ctx, f.Entry().Ticket)
	return conn, handle, err
}

// sendfile sends the file from the worker's host to this program, which is both ends.
func sendfile(big rig.Dataset, checksum bool) work.Workload {
	return func(ctx context.Context, t *work.Turn) error {
		f, err := os.Open(filepath.Join(t.Site.Bucket.Dir(), big.Objects[0].Key))
		if err != nil {
			return err
		}
		defer f.Close()
		var l net.Listener
		err = t.Site.OnHostOf(t.Cluster.Workers()[0].Address("data"), func(ip string) (err error) {
			l, err = new(net.ListenConfig).Listen(ctx, "tcp", ip+":0")
			return err
		})
		if err != nil {
			return err
		}
		defer l.Close()
		receiver, err := new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
		if err != nil {
			return err
		}
		var sending sync.WaitGroup
		defer sending.Wait()
		defer receiver.Close()
		return t.Measure(ctx, work.Size(big), func() (err error) {
			sender, err := l.Accept()
			if err != nil {
				return err
			}
			sending.Go(func() {
				defer sender.Close()
				_, _ = io.Copy(sender, f) // the receiver sees what is missing
			})
			for buf, left := make([]byte, 1<<20), big.Bytes(); left > 0 && err == nil; left -= int64(len(buf)) {
				if _, err = io.ReadFull(receiver, buf[:min(left, int64(len(buf)))]); checksum {
					block.Checksum(buf)
				}
				err = cmp.Or(err, ctx.Err())
			}
			return err
		})
	}
}
