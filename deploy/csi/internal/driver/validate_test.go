package driver

import (
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestEveryNameGivesADistinctSafeID(t *testing.T) {
	const generated = "snapshot-0b1c2d3e-4f50-6172-8394-a5b6c7d8e9f0"
	if id := newObjectID("fs", snapshotKind, generated); id.name != generated {
		t.Errorf("the name of Kubernetes became %q", id.name)
	}
	seen := map[objectID]bool{}
	hashed := newObjectID("fs", volumeKind, "..").name
	for _, name := range []string{"..", hashed, "a/b", "-a", "a\n", strings.Repeat("a", 48), strings.Repeat("a", 128)} {
		id := newObjectID(strings.Repeat("f", 64), snapshotKind, name)
		parsed, err := parseObjectID(snapshotKind, id.String())
		if err != nil || parsed != id || seen[id] || len(id.String()) > 128 {
			t.Errorf("the name %q gives %q: %v", name, id, err)
		}
		seen[id] = true
	}
}

func TestForeignIDsAreNotFound(t *testing.T) {
	for _, text := range []string{"", "fs/volumes/", "fs/volumes/..", "fs/volumes/a/b", "fs/snapshots/a", "-f/volumes/a"} {
		if _, err := parseObjectID(volumeKind, text); status.Code(err) != codes.NotFound {
			t.Errorf("parsing %q returned %v", text, err)
		}
	}
}

func TestChooseCapacity(t *testing.T) {
	for _, c := range []struct {
		required, limit, minimum, want int64
		code                           codes.Code
	}{
		{0, 0, 0, defaultCapacityBytes, codes.OK},
		{0, 5, 0, 5, codes.OK},
		{3, 5, 0, 3, codes.OK},
		{3, 0, 7, 7, codes.OK},
		{3, 5, 7, 0, codes.OutOfRange},
		{6, 5, 0, 0, codes.OutOfRange},
		{-1, 0, 0, 0, codes.InvalidArgument},
	} {
		got, err := chooseCapacity(&csi.CapacityRange{RequiredBytes: c.required, LimitBytes: c.limit}, c.minimum)
		if got != c.want || status.Code(err) != c.code {
			t.Errorf("%+v gives %d, %v", c, got, err)
		}
	}
}

func TestMountOptions(t *testing.T) {
	readOnly := func(flags ...string) *csi.VolumeCapability {
		return &csi.VolumeCapability{
			AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{MountFlags: flags}},
			AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY},
		}
	}
	if got, err := mountOptions(readOnly("rw,noatime", "threads=2")); !slices.Equal(got, []string{"rw", "noatime", "threads=2", "ro"}) {
		t.Errorf("got %q, %v", got, err)
	}
	block := readOnly()
	block.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	for _, capability := range []*csi.VolumeCapability{nil, block, readOnly("noatime,token-file=/x"), readOnly("cache_dir=/x")} {
		if _, err := mountOptions(capability); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v gives %v", capability, err)
		}
	}
}

func TestParseParameters(t *testing.T) {
	fileSystem, inodes, err := parseParameters(map[string]string{"fileSystem": "a", "inodes": "7", "csi.storage.k8s.io/pv/name": "b"})
	if fileSystem != "a" || inodes != 7 || err != nil {
		t.Errorf("got %q, %d, %v", fileSystem, inodes, err)
	}
	for _, parameters := range []map[string]string{nil, {"fileSystem": "a", "inodes": "-1"}, {"fileSystem": "a", "inode": "1"}} {
		if _, _, err := parseParameters(parameters); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v gives %v", parameters, err)
		}
	}
}
