package driver

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// A parameter of a storage class, and an attribute of a static volume.
	fileSystemKey = "fileSystem"
	// A parameter of a storage class.
	inodesKey = "inodes"
	// An attribute of a static volume.
	subdirKey = "subdir"
	// A key in the secrets of a static volume.
	tokenKey = "token"
	// Keys in the publish context of a dynamic volume.
	sealedTokenKey = "sealedToken"
	forkKey        = "fork"

	defaultCapacityBytes = 1 << 30
)

// kind distinguishes volumes from snapshots. Its value is the name of their parent directory.
type kind string

const (
	volumeKind   kind = "volumes"
	snapshotKind kind = "snapshots"
)

// objectID identifies a dynamic volume or a snapshot. Its text is FILE_SYSTEM/KIND/NAME.
type objectID struct {
	fileSystem string
	kind       kind
	name       string
}

var (
	// The limits of both names keep an ID within the 128 bytes that CSI allows.
	fileSystemPattern = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}$`)
	namePattern       = regexp.MustCompile(`^_?[A-Za-z0-9][A-Za-z0-9.-]{0,47}$`)
)

// newObjectID retains the names that Kubernetes generates, and replaces other names by a hash. Only a hash starts
// with an underscore.
func newObjectID(fileSystem string, k kind, name string) objectID {
	if !namePattern.MatchString(name) || name[0] == '_' {
		name = fmt.Sprintf("_%.20x", sha256.Sum256([]byte(name)))
	}
	return objectID{fileSystem, k, name}
}

// parseObjectID returns the code NotFound if the driver cannot have issued the ID.
func parseObjectID(k kind, text string) (objectID, error) {
	parts := strings.Split(text, "/")
	if len(parts) != 3 || !fileSystemPattern.MatchString(parts[0]) || parts[1] != string(k) ||
		!namePattern.MatchString(parts[2]) {
		return objectID{}, status.Errorf(codes.NotFound, "%q is not one of the %s that this driver has created", text, k)
	}
	return objectID{parts[0], k, parts[2]}, nil
}

func (id objectID) String() string { return id.fileSystem + "/" + string(id.kind) + "/" + id.name }

func invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}

// requireFields takes pairs of a field's name and its value.
func requireFields(pairs ...string) error {
	for pair := range slices.Chunk(pairs, 2) {
		if pair[1] == "" {
			return invalid("the request has no %s", pair[0])
		}
	}
	return nil
}

// checkKeys rejects unknown keys, except those that Kubernetes adds.
func checkKeys(values map[string]string, known ...string) error {
	for key := range values {
		if !slices.Contains(known, key) && !strings.HasPrefix(key, "csi.storage.k8s.io/") &&
			!strings.HasPrefix(key, "storage.kubernetes.io/") {
			return invalid("the key %q is unknown; the known keys are %q", key, known)
		}
	}
	return nil
}

// parseParameters returns the parameters of a storage class.
func parseParameters(parameters map[string]string) (fileSystem string, inodes int64, err error) {
	if err := checkKeys(parameters, fileSystemKey, inodesKey); err != nil {
		return "", 0, err
	}
	if text, ok := parameters[inodesKey]; ok {
		if inodes, err = strconv.ParseInt(text, 10, 64); err != nil || inodes < 0 {
			return "", 0, invalid("the parameter %s must be a number, but it is %q", inodesKey, text)
		}
	}
	return parameters[fileSystemKey], inodes, requireFields("parameter "+fileSystemKey, parameters[fileSystemKey])
}

// The driver sets these mount options itself, or they would make the mounts of one node conflict.
var reservedOptions = []string{"token-file", "tls-ca", "tls-cert", "tls-key", "subdir", "log-file", "cache-dir",
	"writeback", "metrics", "remount"}

// mountOptions checks a capability, and returns the options of a mount that provides it.
func mountOptions(capability *csi.VolumeCapability) ([]string, error) {
	mount := capability.GetMount()
	if mount == nil || capability.GetAccessMode().GetMode() == csi.VolumeCapability_AccessMode_UNKNOWN {
		return nil, invalid("a volume capability needs an access mode and the volume mode Filesystem")
	}
	if mount.FsType != "" && mount.FsType != "curvefs" {
		return nil, invalid("the file system type must be empty or curvefs, but it is %q", mount.FsType)
	}
	var options []string
	for option := range strings.SplitSeq(strings.Join(mount.MountFlags, ","), ",") {
		name, _, _ := strings.Cut(option, "=")
		if slices.Contains(reservedOptions, strings.ReplaceAll(name, "_", "-")) {
			return nil, invalid("the mount option %q is not available for volumes; remove it", name)
		}
		if option != "" {
			options = append(options, option)
		}
	}
	if isReadOnly(capability) {
		options = append(options, "ro")
	}
	return options, nil
}

func isReadOnly(capability *csi.VolumeCapability) bool {
	mode := capability.GetAccessMode().GetMode()
	return mode == csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY ||
		mode == csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
}

func checkCapabilities(capabilities ...*csi.VolumeCapability) error {
	if len(capabilities) == 0 {
		return invalid("the request has no volume capabilities")
	}
	for _, capability := range capabilities {
		if _, err := mountOptions(capability); err != nil {
			return err
		}
	}
	return nil
}

func isInRange(r *csi.CapacityRange, bytes int64) bool {
	return bytes >= r.GetRequiredBytes() && (r.GetLimitBytes() == 0 || bytes <= r.GetLimitBytes())
}

// chooseCapacity returns a positive capacity in r, which may be nil, that is at least minimum.
func chooseCapacity(r *csi.CapacityRange, minimum int64) (int64, error) {
	if r.GetRequiredBytes() < 0 || r.GetLimitBytes() < 0 {
		return 0, invalid("a capacity must not be negative")
	}
	bytes := max(r.GetRequiredBytes(), minimum)
	if bytes == 0 {
		bytes = defaultCapacityBytes
		if r.GetLimitBytes() > 0 {
			bytes = min(bytes, r.GetLimitBytes())
		}
	}
	if !isInRange(r, bytes) {
		return 0, status.Errorf(codes.OutOfRange, "the volume needs %d bytes, but the limit is %d", bytes, r.GetLimitBytes())
	}
	return bytes, nil
}
