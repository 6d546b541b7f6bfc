package mounter

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Client calls the mounter of this node. Its errors have gRPC status codes, and all calls are idempotent.
type Client struct{ http http.Client }

// NewClient returns a client that connects to socket for each call.
func NewClient(socket string) *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	return &Client{http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}}
}

// Mount mounts a volume unless it is mounted. It replaces a mount whose process has exited.
func (c *Client) Mount(ctx context.Context, request Request) error {
	return c.call(ctx, mountPath, request)
}

// Unmount returns when the mount's process has stored its data and exited.
func (c *Client) Unmount(ctx context.Context, path string) error {
	return c.call(ctx, unmountPath, Request{Path: path})
}

func (c *Client) call(ctx context.Context, path string, request Request) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://mounter"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	var result response
	reply, err := c.http.Do(post)
	if err == nil {
		defer reply.Body.Close()
		err = json.NewDecoder(reply.Body).Decode(&result)
	}
	if err != nil {
		return status.Errorf(codes.Unavailable, "no reply from the mounter; check its pod on this node: %v", err)
	}
	return status.Error(result.Code, result.Message)
}
