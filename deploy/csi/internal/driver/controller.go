package driver

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"curvefs/csi/internal/curvefs"
	"curvefs/csi/internal/seal"
)

const remountInterval = time.Minute

// Controller is the controller service. A file system must have at most one controller.
type Controller struct {
	csi.UnimplementedControllerServer
	fileSystems map[string]*fileSystem
	key         seal.Key // It seals the tokens in the records.
}

// NewController returns a controller for the named file systems, which it mounts in workDir. Unless forks is
// set, a volume with a source is always a clone.
func NewController(cluster curvefs.Cluster, names []string, workDir, keyFile string, forks bool) (*Controller, error) {
	secret, err := os.ReadFile(keyFile)
	if err != nil {
		return nil, err
	}
	c := &Controller{fileSystems: map[string]*fileSystem{}}
	if c.key, err = seal.DeriveKey(bytes.TrimSpace(secret)); err != nil {
		return nil, fmt.Errorf("%s: %w", keyFile, err)
	}
	for _, name := range names {
		if !fileSystemPattern.MatchString(name) {
			return nil, fmt.Errorf("the file system name %q does not match %s", name, fileSystemPattern)
		}
		c.fileSystems[name] = &fileSystem{name: name, cluster: cluster, workDir: workDir, createsForks: forks}
	}
	if err := os.MkdirAll(workDir, 0o700); err != nil {
		return nil, err
	}
	return c, removeOldMountPoints(workDir)
}

// Serve handles calls until ctx ends. The file systems stay mounted between calls, because a mount must follow the
// schedules of backups and snapshots if the maintenance service cannot reach the data store, or runs version 0.1.0.
func (c *Controller) Serve(ctx context.Context, listener net.Listener, identity Identity) error {
	for _, f := range c.fileSystems {
		defer f.close()
		go func() {
			for ticks := time.Tick(remountInterval); ctx.Err() == nil; <-ticks {
				if s, err := f.open(ctx); err != nil {
					slog.Warn("failed to mount a file system", "name", f.name, "error", err)
				} else {
					go f.deleteUnusedForks(s)
				}
			}
		}()
	}
	return serve(ctx, listener, identity, func(s *grpc.Server) { csi.RegisterControllerServer(s, c) })
}

// object is a locked volume or snapshot.
type object struct {
	id         objectID
	fileSystem *fileSystem
	store      store
	record     *record // It is nil if the object does not exist.
	unlock     func()
}

// lock succeeds whether or not the object exists.
func (c *Controller) lock(ctx context.Context, id objectID) (*object, error) {
	o := &object{id: id, fileSystem: c.fileSystems[id.fileSystem]}
	if o.fileSystem == nil {
		return nil, status.Errorf(codes.FailedPrecondition, "the controller does not manage the file system %q; "+
			"add a storage class for it to the values of the chart", id.fileSystem)
	}
	var err error
	if o.store, o.unlock, err = o.fileSystem.lock(ctx, id); err != nil {
		return nil, err
	}
	if o.record, err = o.store.read(id); err != nil && status.Code(err) != codes.NotFound {
		o.unlock()
		return nil, err
	}
	return o, nil
}

// lockVolume returns the code NotFound if the volume does not exist.
func (c *Controller) lockVolume(ctx context.Context, volumeID string) (*object, error) {
	id, err := parseObjectID(volumeKind, volumeID)
	if err != nil {
		return nil, err
	}
	o, err := c.lock(ctx, id)
	if err == nil && o.record == nil {
		o.unlock()
		return nil, status.Errorf(codes.NotFound, "%s does not exist", id)
	}
	return o, err
}

// token returns the token of a volume. It creates one if the recorded token has been revoked, is missing from a
// restored file system, or was sealed with another key.
func (o *object) token(key seal.Key) (string, error) {
	cluster, name, subdir := o.fileSystem.cluster, cmp.Or(o.record.Fork, o.id.fileSystem), o.id.dataDir()
	if o.id.isRootOf(o.record.Fork) {
		subdir = "/" + dataName
	}
	tokens, err := cluster.FindTokens(name, o.id.tokenComment())
	if err != nil {
		return "", err
	}
	for _, token := range tokens {
		if token == o.record.Token {
			if secret, err := key.Open(o.id.name, o.record.SealedToken); err == nil {
				return secret, nil
			}
		} else if token.ID > o.record.Token.ID {
			// A controller crashed before it recorded this token. Older tokens remain, because nodes may use them.
			if err := cluster.RevokeToken(name, token); err != nil {
				return "", err
			}
		}
	}
	token, secret, err := cluster.CreateToken(name, o.id.tokenComment(), "--subdir", subdir)
	if err != nil {
		return "", err
	}
	o.record.Token = token
	if o.record.SealedToken, err = key.Public().Seal(o.id.name, secret); err != nil {
		return "", err
	}
	return secret, o.store.write(o.id, o.record)
}

func (*Controller) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	response := new(csi.ControllerGetCapabilitiesResponse)
	for _, capability := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		csi.ControllerServiceCapability_RPC_CLONE_VOLUME,
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
	} {
		response.Capabilities = append(response.Capabilities, &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: capability}}})
	}
	return response, nil
}

// parseSource returns nil if the new volume has no source.
func parseSource(content *csi.VolumeContentSource, fileSystem string) (*objectID, error) {
	if content == nil {
		return nil, nil
	}
	k, text := volumeKind, content.GetVolume().GetVolumeId()
	if content.GetSnapshot() != nil {
		k, text = snapshotKind, content.GetSnapshot().GetSnapshotId()
	}
	id, err := parseObjectID(k, text)
	if err == nil && id.fileSystem != fileSystem {
		err = invalid("the source %s is not in the file system %q of the storage class", id, fileSystem)
	}
	return &id, err
}

func (c *Controller) CreateVolume(ctx context.Context, request *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	if err := requireFields("name", request.Name); err != nil {
		return nil, err
	}
	if err := checkCapabilities(request.VolumeCapabilities...); err != nil {
		return nil, err
	}
	if err := checkKeys(request.MutableParameters); err != nil {
		return nil, err
	}
	fileSystem, inodes, err := parseParameters(request.Parameters)
	if err != nil {
		return nil, err
	}
	source, err := parseSource(request.VolumeContentSource, fileSystem)
	if err != nil {
		return nil, err
	}
	wanted := &record{Inodes: inodes}
	if source != nil {
		wanted.Source = source.String()
	}
	o, err := c.lock(ctx, newObjectID(fileSystem, volumeKind, request.Name))
	if err != nil {
		return nil, err
	}
	defer o.unlock()
	if o.record == nil {
		original := new(record)
		if source != nil {
			if original, err = o.store.read(*source); err != nil {
				return nil, err
			}
		}
		if wanted.CapacityBytes, err = chooseCapacity(request.CapacityRange, original.CapacityBytes); err != nil {
			return nil, err
		}
		if err := o.fileSystem.create(o.store, o.id, wanted, source, original.Fork); err != nil {
			return nil, err
		}
		o.record = wanted
	}
	if !isInRange(request.CapacityRange, o.record.CapacityBytes) || o.record.Source != wanted.Source || o.record.Inodes != inodes {
		return nil, status.Errorf(codes.AlreadyExists, "%s exists with another capacity, inode limit or source", o.id)
	}
	return &csi.CreateVolumeResponse{Volume: &csi.Volume{
		VolumeId: o.id.String(), CapacityBytes: o.record.CapacityBytes, ContentSource: request.VolumeContentSource}}, nil
}

func (c *Controller) remove(ctx context.Context, k kind, text string) error {
	if err := requireFields("ID", text); err != nil {
		return err
	}
	id, err := parseObjectID(k, text)
	if err != nil {
		return nil // CSI requires success for an object that does not exist.
	}
	o, err := c.lock(ctx, id)
	if err != nil {
		return err
	}
	defer o.unlock()
	if k == volumeKind {
		if err := o.fileSystem.revokeTokens(id.fileSystem, id.tokenComment(), allTokens); err != nil {
			return err
		}
	}
	return o.fileSystem.remove(o.store, id)
}

func (c *Controller) DeleteVolume(ctx context.Context, request *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	return &csi.DeleteVolumeResponse{}, c.remove(ctx, volumeKind, request.VolumeId)
}

// ControllerPublishVolume returns the volume's token, sealed with the public key in the node's ID.
func (c *Controller) ControllerPublishVolume(ctx context.Context, request *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	if err := requireFields("volume ID", request.VolumeId, "node ID", request.NodeId); err != nil {
		return nil, err
	}
	if err := checkCapabilities(request.VolumeCapability); err != nil {
		return nil, err
	}
	nodeKey, err := parseNodeID(request.NodeId)
	if err != nil {
		return nil, err
	}
	if isStatic(request.VolumeContext) {
		return &csi.ControllerPublishVolumeResponse{}, nil
	}
	o, err := c.lockVolume(ctx, request.VolumeId)
	if err != nil {
		return nil, err
	}
	defer o.unlock()
	token, err := o.token(c.key)
	if err != nil {
		return nil, err
	}
	sealed, err := nodeKey.Seal(request.VolumeId, token)
	fields := map[string]string{sealedTokenKey: sealed}
	if o.record.Fork != "" {
		fields[forkKey] = o.record.Fork
	}
	return &csi.ControllerPublishVolumeResponse{PublishContext: fields}, err
}

// ControllerUnpublishVolume changes nothing, because all nodes share the token of a volume.
func (*Controller) ControllerUnpublishVolume(_ context.Context, request *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	return &csi.ControllerUnpublishVolumeResponse{}, requireFields("volume ID", request.VolumeId)
}

func (c *Controller) ValidateVolumeCapabilities(ctx context.Context, request *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	if request.VolumeId == "" || len(request.VolumeCapabilities) == 0 {
		return nil, invalid("the request needs a volume ID and volume capabilities")
	}
	if !isStatic(request.VolumeContext) {
		o, err := c.lockVolume(ctx, request.VolumeId)
		if err != nil {
			return nil, err
		}
		o.unlock()
	}
	if err := checkCapabilities(request.VolumeCapabilities...); err != nil {
		return &csi.ValidateVolumeCapabilitiesResponse{Message: status.Convert(err).Message()}, nil
	}
	return &csi.ValidateVolumeCapabilitiesResponse{
		Confirmed: &csi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: request.VolumeCapabilities}}, nil
}

// ControllerExpandVolume never shrinks a volume. Running mounts apply the new quota without a call to the node.
func (c *Controller) ControllerExpandVolume(ctx context.Context, request *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	if request.VolumeId == "" || request.CapacityRange == nil {
		return nil, invalid("the request needs a volume ID and a capacity range")
	}
	o, err := c.lockVolume(ctx, request.VolumeId)
	if err != nil {
		return nil, err
	}
	defer o.unlock()
	if o.record.CapacityBytes, err = chooseCapacity(request.CapacityRange, o.record.CapacityBytes); err != nil {
		return nil, err
	}
	// The record is written first, so that it bounds the size of the data even after a crash.
	if err := o.store.write(o.id, o.record); err != nil {
		return nil, err
	}
	err = o.fileSystem.within(o.store, o.record.Fork, func(s store) error {
		return curvefs.SetQuota(s.path(o.id.dataDir()), o.record.CapacityBytes, o.record.Inodes)
	})
	return &csi.ControllerExpandVolumeResponse{CapacityBytes: o.record.CapacityBytes}, err
}

func (c *Controller) CreateSnapshot(ctx context.Context, request *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	if err := requireFields("name", request.Name, "source volume ID", request.SourceVolumeId); err != nil {
		return nil, err
	}
	if err := checkKeys(request.Parameters); err != nil {
		return nil, err
	}
	source, err := parseObjectID(volumeKind, request.SourceVolumeId)
	if err != nil {
		return nil, err
	}
	o, err := c.lock(ctx, newObjectID(source.fileSystem, snapshotKind, request.Name))
	if err != nil {
		return nil, err
	}
	defer o.unlock()
	if o.record == nil {
		original, err := o.store.read(source)
		if err != nil {
			return nil, err
		}
		o.record = &record{CapacityBytes: original.CapacityBytes, Source: source.String()}
		if err := o.fileSystem.create(o.store, o.id, o.record, &source, original.Fork); err != nil {
			return nil, err
		}
	}
	if o.record.Source != source.String() {
		return nil, status.Errorf(codes.AlreadyExists, "%s is a snapshot of %s", o.id, o.record.Source)
	}
	return &csi.CreateSnapshotResponse{Snapshot: &csi.Snapshot{SnapshotId: o.id.String(), SourceVolumeId: o.record.Source,
		SizeBytes: o.record.CapacityBytes, CreationTime: timestamppb.New(o.record.Created), ReadyToUse: true}}, nil
}

func (c *Controller) DeleteSnapshot(ctx context.Context, request *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	return &csi.DeleteSnapshotResponse{}, c.remove(ctx, snapshotKind, request.SnapshotId)
}
