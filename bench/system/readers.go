package system

import (
	"context"
	"fmt"
	"net"
	"path/filepath"

	"millrace/bench/rig"
	"millrace/block"
	"millrace/client"
	"millrace/test/harness"
)

// startReaders starts the mounts and the gateway.
func (l Layout) startReaders(ctx context.Context, in *Instance, placed placement) error {
	if stored := in.Site.Stored; l.Workers > 1 && !l.Apart && in.Site.readers() == 1 && len(stored) == 1 && len(stored[0].Objects) == 1 {
		// Otherwise chance would decide whether this run measures the network.
		worker, err := in.nonOwner(ctx, stored[0].Objects[0])
		if err != nil {
			return err
		}
		placed["mount-0"] = worker
	}
	for i := range in.Site.readers() {
		m, err := in.Cluster.AddMount()
		if err != nil {
			return err
		}
		hostID := "MILLRACE_CLUSTER_HOST_ID=" + placed[m.Name]
		if i == 0 && in.Site.Gateway {
			if err := in.startGateway(ctx, m, hostID); err != nil {
				return err
			}
		}
		if in.Site.NoMount {
			break
		}
		ip, _, _ := net.SplitHostPort(m.HTTP)
		m.Rebind("http", fmt.Sprint(ip, ":", firstMountPort+i))
		if m.Setenv(hostID); l.Mount != "" {
			m.Args = append(m.Args, "-o", l.Mount)
		}
		in.Watch(m)
		if err := m.Launch(ctx); err != nil {
			return err
		}
		in.Roots = append(in.Roots, m.MountPoint)
	}
	return nil
}

// firstMountPort begins the HTTP ports of the mounts, of which a host may have several.
const firstMountPort = 7800

func (in *Instance) startGateway(ctx context.Context, beside *harness.Process, hostID string) error {
	g, err := in.Cluster.AddGateway(beside, "")
	if err != nil {
		return err
	}
	g.Setenv(hostID, "MILLRACE_GATEWAY_S3_CREDENTIALS_FILE="+in.Site.Bucket.Credentials)
	in.Watch(g)
	in.Gateway = Gateway{S3: g.Address("s3"), WebHDFS: g.Address("webhdfs"), Socket: filepath.Join(g.Dir, "sock")}
	if in.Cluster.Authority != nil {
		if err := in.Run(ctx, "access", "grant", g.Name, "read", "/"); err != nil {
			return err
		}
	}
	return g.Launch(ctx)
}

// nonOwner returns the name of the worker that is the last choice for an object.
func (in *Instance) nonOwner(ctx context.Context, o rig.Object) (string, error) {
	c, err := in.Cluster.Client(ctx, nil)
	if err != nil {
		return "", err
	}
	defer c.Close()
	e, err := c.Stat(ctx, "/"+o.Key, client.StatOptions{})
	if err != nil {
		return "", err
	}
	all, names := block.Placement{WholeFileLimit: o.Size}, map[block.WorkerID]string{}
	for _, w := range in.Cluster.Workers() {
		state, err := in.Cluster.Worker(ctx, w)
		if err != nil {
			return "", err
		}
		id := block.WorkerID(state.ID)
		all.Workers, names[id] = append(all.Workers, block.PlacedWorker{ID: id, Weight: 1}), w.Name
	}
	return names[all.Owners(block.Key{File: e.FileID}, o.Size, len(names))[len(names)-1]], nil
}
