package testenv

import (
	"context"
	"net"
	"strconv"

	"millrace/internal/daemon"
)

// freePorts reserves loopback ports for a server that is about to start; see daemon.Release.
func freePorts(ctx context.Context, n int) ([]int, error) {
	ports := make([]int, n)
	for i := range ports {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", loopback(0))
		if err == nil {
			err = daemon.Release(ctx, l)
		}
		if err != nil {
			return nil, err
		}
		ports[i] = l.Addr().(*net.TCPAddr).Port //nolint:forcetypeassert // it is TCP
	}
	return ports, nil
}

// loopback returns the address of a port on loopback.
func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
