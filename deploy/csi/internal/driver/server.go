// Package driver implements the identity, controller and node services of CSI. See docs/design/cluster.md.
package driver

import (
	"context"
	"log/slog"
	"net"
	"path"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Identity is the identity service.
type Identity struct {
	csi.UnimplementedIdentityServer
	Name, Version string
}

func (i Identity) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: i.Name, VendorVersion: i.Version}, nil
}

func (Identity) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{
		{Type: &csi.PluginCapability_Service_{
			Service: &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}}},
		{Type: &csi.PluginCapability_VolumeExpansion_{
			VolumeExpansion: &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE}}},
	}}, nil
}

// Probe does not depend on the cluster, because a restart of the driver does not end an outage.
func (Identity) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

// serve returns when ctx ends, without waiting for calls in progress. Their callers retry them.
func serve(ctx context.Context, listener net.Listener, identity Identity, register func(*grpc.Server)) error {
	server := grpc.NewServer(grpc.UnaryInterceptor(logCall))
	csi.RegisterIdentityServer(server, identity)
	register(server)
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return nil
	}
}

// logCall logs failures and the calls that change something. It never logs a whole request, which may have secrets.
func logCall(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	start := time.Now()
	response, err := handler(ctx, request)
	if status.Code(err) == codes.Unknown {
		err = status.Error(codes.Internal, status.Convert(err).Message())
	}
	subject := ""
	switch r := request.(type) {
	case interface{ GetVolumeId() string }:
		subject = r.GetVolumeId()
	case interface{ GetSnapshotId() string }:
		subject = r.GetSnapshotId()
	case interface{ GetName() string }:
		subject = r.GetName()
	}
	log := slog.With("method", path.Base(info.FullMethod), "subject", subject, "duration", time.Since(start))
	if _, isPeriodic := request.(*csi.NodeGetVolumeStatsRequest); err != nil {
		log.Warn("a call failed", "error", err)
	} else if subject != "" && !isPeriodic {
		log.Info("a call succeeded")
	}
	return response, err
}
