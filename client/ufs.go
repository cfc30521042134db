package client

import (
	"context"
	"crypto/rand"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/leader"
)

// UFSChange is what SetUFS did.
type UFSChange struct {
	UFSMount

	// Behind are the IDs of live workers that did not have the new options when the
	// call returned. They take them as soon as they hear from a master.
	Behind []string `json:"behind"`
}

// SetUFS changes options of the under-store that is bound at a path, while it is
// read: what is cached stays, and requests under way end with the options that
// they began with. An empty value removes an option. It returns when all live
// workers have the new options, or after some seconds; see UFSChange.Behind.
//
// It is errs.Invalid for options that cannot change, such as block_size, and
// errs.Unsupported while a master runs a version that does not know this.
func (c *Client) SetUFS(ctx context.Context, p string, options map[string]string) (UFSChange, error) {
	const op = "change under-store"
	p, err := clean(op, p)
	if err != nil {
		return UFSChange{}, err
	}
	out := UFSChange{Behind: []string{}}
	req := &api.SetUFSRequest{Path: []byte(p), Options: options, IdempotencyKey: rand.Text()}
	err = c.masters.CallFor(ctx, c.lookTimeout(), op, p, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewUFSServiceClient(cc).SetUFS(ctx, req)
		if err == nil {
			out.UFSMount = mountOf(reply.GetMount())
			out.Warnings = reply.GetWarnings()
			out.Behind = append(out.Behind, reply.GetBehind()...)
		}
		return err
	})
	return out, err
}

// checkTimeout bounds a look at the under-stores by all members, of which each has
// some seconds for each.
const checkTimeout = time.Minute

// CheckUFS has a master, and with workers each live worker, look at the under-store
// that is bound at a path, or at all if it is empty, with the keys and the network that
// they have. A client that was given one master asks that one, whoever leads. It returns what does not serve whom. It is
// errs.Unsupported if the master runs a version that does not know this; workers of
// such a version are left out.
func (c *Client) CheckUFS(ctx context.Context, p string, workers bool) ([]UFSTrouble, error) {
	const op = "check under-stores"
	if p != "" {
		var err error
		if p, err = clean(op, p); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var out []UFSTrouble
	ask := func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewClusterServiceClient(cc).CheckUFS(ctx, &api.CheckUFSRequest{Mount: []byte(p), Workers: workers})
		out = troublesOf(reply.GetTroubles())
		return err
	}
	var err error
	if len(c.cfg.Masters) == 1 {
		err = c.masters.At(ctx, c.cfg.Masters[0], ask)
	} else {
		err = c.masters.Retry(ctx, leader.Always, ask)
	}
	return out, errs.Wrap(err, op, p)
}

// RemoveUFS ends the binding of a path to its under-store. The workers keep what
// they cached of it for some time, for others to evict first: if the same
// under-store is bound again, there or elsewhere, it finds that. With write=back it
// fails unless what is pending can be uploaded within some seconds: call Flush first.
func (c *Client) RemoveUFS(ctx context.Context, p string) error {
	_, err := c.removeUFS(ctx, p, false)
	return err
}

// RemoveAndFreeUFS is RemoveUFS that drops what is cached of the under-store, and
// returns how much that was.
func (c *Client) RemoveAndFreeUFS(ctx context.Context, p string) (Freed, error) {
	return c.removeUFS(ctx, p, true)
}

func (c *Client) removeUFS(ctx context.Context, p string, free bool) (Freed, error) {
	const op = "remove under-store"
	p, err := clean(op, p)
	if err != nil {
		return Freed{}, err
	}
	out := Freed{Path: p}
	req := &api.RemoveUFSRequest{Path: []byte(p), IdempotencyKey: rand.Text(), Free: free}
	err = c.masters.CallLong(ctx, c.lookTimeout(), op, p, func(ctx context.Context, cc grpc.ClientConnInterface) error {
		reply, err := api.NewUFSServiceClient(cc).RemoveUFS(ctx, req)
		out.Files, out.Bytes = reply.GetFreedFiles(), reply.GetFreedBytes()
		return err
	})
	return out, err
}
