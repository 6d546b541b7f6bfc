package driver

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"curvefs/csi/internal/keylock"
	"curvefs/csi/internal/mounter"
	"curvefs/csi/internal/mounttable"
	"curvefs/csi/internal/seal"
)

// Node is the node service. The mounter mounts a volume once at its staging path, and the service binds that mount
// to the target path of each pod. The service has no state other than its key.
type Node struct {
	csi.UnimplementedNodeServer
	id      string
	key     seal.Key
	mounter *mounter.Client
	locks   keylock.Set // By target path.
}

// NewNode creates keyFile if it does not exist.
func NewNode(name, keyFile string, client *mounter.Client) (*Node, error) {
	secret, err := os.ReadFile(keyFile)
	if errors.Is(err, fs.ErrNotExist) {
		secret = make([]byte, seal.MinSecretBytes)
		rand.Read(secret)
		err = writeAtomically(keyFile, secret)
	}
	if err != nil {
		return nil, err
	}
	key, err := seal.DeriveKey(secret)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", keyFile, err)
	}
	// The key alone is unique, so a long name is truncated to respect the size limit of an ID.
	return &Node{id: fmt.Sprintf("%.128s:%s", name, key.Public()), key: key, mounter: client}, nil
}

// parseNodeID returns the key in an ID of the form NAME:PUBLIC_KEY.
func parseNodeID(id string) (seal.PublicKey, error) {
	key, err := seal.ParsePublicKey(id[strings.LastIndex(id, ":")+1:])
	if err != nil {
		return key, status.Errorf(codes.NotFound, "%q is not the ID of a node of this driver", id)
	}
	return key, nil
}

// Serve handles calls until ctx ends.
func (n *Node) Serve(ctx context.Context, listener net.Listener, identity Identity) error {
	return serve(ctx, listener, identity, func(s *grpc.Server) { csi.RegisterNodeServer(s, n) })
}

func (n *Node) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: n.id}, nil
}

func (*Node) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	response := new(csi.NodeGetCapabilitiesResponse)
	for _, capability := range []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
		csi.NodeServiceCapability_RPC_GET_VOLUME_STATS,
	} {
		response.Capabilities = append(response.Capabilities, &csi.NodeServiceCapability{
			Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: capability}}})
	}
	return response, nil
}

// isStatic reports whether an administrator, rather than the controller, has provided the directory and the token.
func isStatic(attributes map[string]string) bool { return attributes[fileSystemKey] != "" }

// stagingRequest has the common fields of the requests to stage and to publish a volume.
type stagingRequest interface {
	GetVolumeId() string
	GetStagingTargetPath() string
	GetVolumeCapability() *csi.VolumeCapability
	GetVolumeContext() map[string]string
	GetPublishContext() map[string]string
	GetSecrets() map[string]string
}

func (n *Node) describeMount(request stagingRequest) (m mounter.Request, err error) {
	if err := requireFields("volume ID", request.GetVolumeId(), "staging path", request.GetStagingTargetPath()); err != nil {
		return m, err
	}
	m.VolumeID, m.Path = request.GetVolumeId(), filepath.Clean(request.GetStagingTargetPath())
	if m.Options, err = mountOptions(request.GetVolumeCapability()); err != nil {
		return m, err
	}
	attributes := request.GetVolumeContext()
	if isStatic(attributes) {
		m.FileSystem, m.Token = attributes[fileSystemKey], request.GetSecrets()[tokenKey]
		if subdir := attributes[subdirKey]; strings.Contains(subdir, ",") {
			return m, invalid("the attribute %s must not contain a comma", subdirKey)
		} else if subdir != "" {
			m.Options = append(m.Options, "subdir="+subdir)
		}
		return m, checkKeys(attributes, fileSystemKey, subdirKey)
	}
	id, err := parseObjectID(volumeKind, m.VolumeID)
	if err != nil {
		return m, err
	}
	m.FileSystem = cmp.Or(request.GetPublishContext()[forkKey], id.fileSystem)
	if m.Token, err = n.key.Open(m.VolumeID, request.GetPublishContext()[sealedTokenKey]); err != nil {
		return m, status.Errorf(codes.FailedPrecondition, "the attachment of %s has no token for the key of this node; "+
			"stop the volume's pods on this node until Kubernetes has deleted its VolumeAttachment", id)
	}
	return m, checkKeys(attributes)
}

func (n *Node) NodeStageVolume(ctx context.Context, request *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	m, err := n.describeMount(request)
	if err != nil {
		return nil, err
	}
	return &csi.NodeStageVolumeResponse{}, n.mounter.Mount(ctx, m)
}

func (n *Node) NodeUnstageVolume(ctx context.Context, request *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	if err := requireFields("volume ID", request.VolumeId, "staging path", request.StagingTargetPath); err != nil {
		return nil, err
	}
	return &csi.NodeUnstageVolumeResponse{}, n.mounter.Unmount(ctx, filepath.Clean(request.StagingTargetPath))
}

func (n *Node) NodePublishVolume(ctx context.Context, request *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if err := requireFields("target path", request.TargetPath); err != nil {
		return nil, err
	}
	m, err := n.describeMount(request)
	if err != nil {
		return nil, err
	}
	unlock, err := n.locks.Lock(ctx, request.TargetPath)
	if err != nil {
		return nil, err
	}
	defer unlock()
	// The kubelet does not stage a volume again after the mounter has restarted, so this call restores the mount.
	m.AnyOptions = true
	if err := n.mounter.Mount(ctx, m); err != nil {
		return nil, err
	}
	return &csi.NodePublishVolumeResponse{}, bindOnce(m.Path, request.TargetPath, request.Readonly || isReadOnly(request.VolumeCapability))
}

// bindOnce accepts an equal bind mount at target, and replaces one whose process has exited.
func bindOnce(source, target string, readOnly bool) error {
	staged, err := mounttable.Find(source)
	if err != nil {
		return err
	}
	if !staged.IsCurveFS() {
		return fmt.Errorf("the mount at %s is not visible to the node plugin; check the mount propagation", source)
	}
	existing, err := mounttable.Find(target)
	if err != nil {
		return err
	}
	if existing != nil {
		if existing.Device == staged.Device && existing.ReadOnly == (readOnly || staged.ReadOnly) {
			return nil
		}
		if !existing.IsCurveFS() || unix.Statfs(target, new(unix.Statfs_t)) != unix.ENOTCONN {
			return status.Errorf(codes.AlreadyExists, "%s already has another volume or another access mode", target)
		}
		if err := mounttable.Detach(target); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(target, 0o750); err != nil {
		return err
	}
	return mounttable.Bind(source, target, readOnly)
}

func (n *Node) NodeUnpublishVolume(ctx context.Context, request *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if err := requireFields("volume ID", request.VolumeId, "target path", request.TargetPath); err != nil {
		return nil, err
	}
	unlock, err := n.locks.Lock(ctx, request.TargetPath)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := mounttable.Detach(request.TargetPath); err != nil {
		return nil, err
	}
	if err := os.Remove(request.TargetPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return &csi.NodeUnpublishVolumeResponse{}, nil
}

func (*Node) NodeGetVolumeStats(_ context.Context, request *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	if err := requireFields("volume ID", request.VolumeId, "volume path", request.VolumePath); err != nil {
		return nil, err
	}
	entry, err := mounttable.Find(request.VolumePath)
	if err != nil {
		return nil, err
	}
	if !entry.IsCurveFS() {
		return nil, status.Errorf(codes.NotFound, "no volume is mounted at %s", request.VolumePath)
	}
	// A mount of a directory reports the quota of that directory.
	var s unix.Statfs_t
	if err := unix.Statfs(request.VolumePath, &s); err != nil {
		return nil, fmt.Errorf("failed to read the usage of %s: %w", request.VolumePath, err)
	}
	bytes := func(blocks uint64) int64 { return int64(blocks) * int64(s.Frsize) }
	return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{
		{Unit: csi.VolumeUsage_BYTES, Total: bytes(s.Blocks), Used: bytes(s.Blocks - s.Bfree), Available: bytes(s.Bavail)},
		{Unit: csi.VolumeUsage_INODES, Total: int64(s.Files), Used: int64(s.Files - s.Ffree), Available: int64(s.Ffree)},
	}}, nil
}
