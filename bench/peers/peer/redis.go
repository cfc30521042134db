package peer

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"

	"millrace/launch/process"
	"millrace/test/harness"
)

const redisServer = "redis-server"

// Redis keeps the metadata of JuiceFS. Kill ends it.
type Redis struct {
	process.Role

	address string
}

// HaveJuiceFSWithRedis reports whether both are on PATH, and says on standard error which is not.
func HaveJuiceFSWithRedis() bool {
	for _, program := range []string{"juicefs", redisServer} {
		if _, err := exec.LookPath(program); err != nil {
			fmt.Fprintf(os.Stderr, "%s is not on PATH: JuiceFS is left out\n", program)
			return false
		}
	}
	return true
}

// StartRedis runs a server on loopback whose append-only file in dir is synced once a second.
func StartRedis(ctx context.Context, dir string) (*Redis, error) {
	address, err := harness.FreeAddress(ctx, "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(address)
	r := &Redis{address: address}
	r.Name = redisServer
	err = r.Start(exec.CommandContext(context.WithoutCancel(ctx), redisServer,
		"--bind", host, "--port", port, "--dir", dir, "--appendonly", "yes", "--appendfsync", "everysec"))
	if err != nil {
		return nil, err
	}
	err = r.Until(ctx, func() error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if err != nil {
		r.Kill()
		return nil, err
	}
	return r, nil
}

// URL is the first argument of JuiceFS.
func (r *Redis) URL(Place) string { return "redis://" + r.address + "/1" }
