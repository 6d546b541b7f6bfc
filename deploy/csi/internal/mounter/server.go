// Package mounter runs the mount processes of a node, in a container that outlives the node plugin.
//
// The protocol is JSON over HTTP on a Unix socket. A new node plugin must work with an old mounter, so fields and
// paths may be added but not changed.
package mounter

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"curvefs/csi/internal/curvefs"
	"curvefs/csi/internal/keylock"
	"curvefs/csi/internal/mounttable"
)

const (
	mountPath   = "/v1/mount"
	unmountPath = "/v1/unmount"
)

// Request describes a mount. Unmounting needs only Path.
type Request struct {
	Path       string   `json:"path"`
	VolumeID   string   `json:"volume_id"`
	FileSystem string   `json:"file_system"`
	Options    []string `json:"options"`
	// Token may be empty if the volume is already mounted.
	Token string `json:"token"`
	// AnyOptions accepts a running mount of the volume that has other options.
	AnyOptions bool `json:"any_options"`
}

type response struct {
	Code    codes.Code `json:"code"`
	Message string     `json:"message"`
}

type volumeMount struct {
	*curvefs.Mount
	volumeID string
	options  []string
}

type server struct {
	cluster curvefs.Cluster
	locks   keylock.Set // By path.
	mounts  sync.Map    // From a path to its volumeMount.
}

// Serve handles requests until ctx ends, and then unmounts everything.
func Serve(ctx context.Context, listener net.Listener, cluster curvefs.Cluster) error {
	s := &server{cluster: cluster}
	mux := http.NewServeMux()
	mux.Handle("POST "+mountPath, s.handler(s.mount))
	mux.Handle("POST "+unmountPath, s.handler(s.unmount))
	httpServer := &http.Server{Handler: mux}
	context.AfterFunc(ctx, func() { _ = httpServer.Close() })
	if err := httpServer.Serve(listener); ctx.Err() == nil {
		return err
	}
	var group sync.WaitGroup
	for path := range s.mounts.Range {
		group.Go(func() {
			if err := s.runLocked(context.Background(), s.unmount, Request{Path: path.(string)}); err != nil {
				slog.Error("failed to unmount a volume", "path", path, "error", err)
			}
		})
	}
	group.Wait()
	return nil
}

func (s *server) handler(action func(Request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var request Request
		err := json.NewDecoder(r.Body).Decode(&request)
		if err == nil {
			err = s.runLocked(r.Context(), action, request)
		}
		result := status.Convert(err)
		_ = json.NewEncoder(w).Encode(response{result.Code(), result.Message()})
	}
}

func (s *server) runLocked(ctx context.Context, action func(Request) error, request Request) error {
	unlock, err := s.locks.Lock(ctx, request.Path)
	if err != nil {
		return err
	}
	defer unlock()
	return action(request)
}

func (s *server) mount(request Request) error {
	if value, ok := s.mounts.Load(request.Path); ok && value.(volumeMount).Running() {
		m := value.(volumeMount)
		if m.volumeID != request.VolumeID || !request.AnyOptions && !slices.Equal(m.options, request.Options) {
			return status.Errorf(codes.AlreadyExists, "%s already has the volume %s with the options %v",
				request.Path, m.volumeID, m.options)
		}
		return nil
	}
	if request.Token == "" {
		return status.Errorf(codes.FailedPrecondition, "the volume %s has no token; a static volume needs the key "+
			"'token' in the Secrets of nodeStageSecretRef and nodePublishSecretRef", request.VolumeID)
	}
	// A process that has exited, or a previous mounter, may have left a dead mount.
	if err := s.unmount(request); err != nil {
		return err
	}
	m, err := s.cluster.Mount(request.FileSystem, request.Token, request.Path, request.Options)
	if err != nil {
		return err
	}
	s.mounts.Store(request.Path, volumeMount{m, request.VolumeID, request.Options})
	slog.Info("mounted a volume", "volume", request.VolumeID, "path", request.Path)
	return nil
}

func (s *server) unmount(request Request) error {
	if value, ok := s.mounts.LoadAndDelete(request.Path); ok {
		m := value.(volumeMount)
		wasRunning := m.Running()
		if err := m.Unmount(); err != nil && wasRunning {
			return err
		}
		slog.Info("unmounted a volume", "volume", m.volumeID, "path", request.Path, "was_running", wasRunning)
	}
	return mounttable.Detach(request.Path)
}
