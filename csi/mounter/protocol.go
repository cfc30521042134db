package mounter

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"

	"millrace/internal/errs"
)

// The protocol is HTTP on a Unix socket: a POST of a Volume, answered by an outcome.
const (
	publishRoute   = "/v1/publish"
	unpublishRoute = "/v1/unpublish"
	retireRoute    = "/v1/retire"
	maxMessage     = 64 << 10
)

// Volume is a directory of the namespace as one pod gets it.
type Volume struct {
	Target   string `json:"target"`  // where the kubelet wants it
	Path     string `json:"path"`    // in the namespace
	Options  string `json:"options"` // of the mount, without ro and rw
	ReadOnly bool   `json:"read_only"`
}

type outcome struct {
	Error string    `json:"error,omitempty"`
	Kind  errs.Kind `json:"kind,omitempty"`
}

func handle(do func(context.Context, Volume) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var v Volume
		d := json.NewDecoder(io.LimitReader(r.Body, maxMessage))
		d.DisallowUnknownFields() // what a newer plugin asks for must not be ignored
		err := d.Decode(&v)
		if err == nil {
			err = do(r.Context(), v)
		}
		var o outcome
		if err != nil {
			o = outcome{Error: err.Error(), Kind: errs.KindOf(err)}
		}
		_ = json.NewEncoder(w).Encode(o) // a plugin that went away asks again
	}
}

// Client calls the mounter of this node.
type Client struct {
	socket string
	http   http.Client
}

// NewClient returns a client of the mounter at a socket. It connects for each call.
func NewClient(socket string) *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	return &Client{socket: socket, http: http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}}
}

// Publish returns when the volume is at its target. Another volume there is errs.Exists.
func (c *Client) Publish(ctx context.Context, v Volume) error { return c.call(ctx, publishRoute, v) }

// Unpublish removes the mounts at a target, their process and the target, if they exist.
func (c *Client) Unpublish(ctx context.Context, target string) error {
	return c.call(ctx, unpublishRoute, Volume{Target: target})
}

// Retire has the mounter leave its volumes to a successor; see ErrRetired.
func (c *Client) Retire(ctx context.Context) error { return c.call(ctx, retireRoute, Volume{}) }

func (c *Client) call(ctx context.Context, route string, v Volume) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://mounter"+route, bytes.NewReader(body))
	if err != nil {
		return err
	}
	var o outcome
	answer, err := c.http.Do(req)
	if err == nil {
		defer answer.Body.Close()
		err = json.NewDecoder(io.LimitReader(answer.Body, maxMessage)).Decode(&o)
	}
	switch {
	case err != nil:
		return errs.E(errs.Unavailable, "call the mounter at", c.socket, err).WithHint("see whether its pod runs on this node")
	case o.Error != "":
		return errs.E(o.Kind, "", "", errors.New(o.Error))
	}
	return nil
}
