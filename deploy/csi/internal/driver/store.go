package driver

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"curvefs/csi/internal/curvefs"
)

const (
	rootDir      = "/csi"
	dataName     = "data"
	recordName   = "record.json"
	sourceName   = "source"
	snapshotsDir = ".snapshots"
	// The prefix of the file system snapshots that exist only during a clone.
	temporaryPrefix = "csi-clone-"
)

// record describes a volume or a snapshot.
type record struct {
	CapacityBytes int64     `json:"capacity_bytes"`
	Inodes        int64     `json:"inodes,omitempty"`
	Source        string    `json:"source,omitempty"` // The ID of the object from which this one was cloned.
	Fork          string    `json:"fork,omitempty"`   // The name of the fork that holds the files, if any. See forks.go.
	Created       time.Time `json:"created"`
	// The newest token that may have reached a node, and its secret, sealed with the controller's key.
	Token       curvefs.Token `json:"token,omitzero"`
	SealedToken string        `json:"sealed_token,omitempty"`
}

// store holds the volumes and snapshots of one file system. Its value is the path of a mount of that file system.
//
// Each object has the directory /csi/KIND/NAME with the entry "record.json". The object exists if and only if its
// record does: creation writes the record last, and deletion removes it first. The mount has --sync-metadata, so
// these steps become durable in order. The caller must hold the lock of the object.
//
// A volume has its files in "data". A snapshot has the symbolic link "source" to the directory of its volume, and is
// the snapshot NAME of that directory, which the volume's token cannot delete. The directory outlives the volume
// while it has snapshots. A snapshot by version 0.1.0 is a copy in "data" instead.
type store string

func (id objectID) dir() string     { return filepath.Join(rootDir, string(id.kind), id.name) }
func (id objectID) dataDir() string { return filepath.Join(id.dir(), dataName) }

func (id objectID) tokenComment() string { return "CSI volume " + id.name }

func (s store) path(parts ...string) string { return filepath.Join(string(s), filepath.Join(parts...)) }

// prepare creates the directories of the driver, and deletes the temporary snapshots of an earlier controller.
func (s store) prepare() error {
	for _, k := range []kind{volumeKind, snapshotKind} {
		if err := os.MkdirAll(s.path(rootDir, string(k)), 0o700); err != nil {
			return err
		}
	}
	snapshots, err := os.ReadDir(s.path(snapshotsDir))
	for _, snapshot := range snapshots {
		if strings.HasPrefix(snapshot.Name(), temporaryPrefix) {
			s.deleteTemporarySnapshot(snapshot.Name())
		}
	}
	return err
}

func (s store) deleteTemporarySnapshot(name string) {
	if err := curvefs.DeleteSnapshot(string(s), name); err != nil {
		slog.Warn("failed to delete a temporary snapshot; the next controller retries", "name", name, "error", err)
	}
}

// read returns the code NotFound if the object does not exist.
func (s store) read(id objectID) (*record, error) {
	data, err := os.ReadFile(s.path(id.dir(), recordName))
	if errors.Is(err, fs.ErrNotExist) {
		// The record is also missing if the file system has been unmounted meanwhile.
		if _, err = os.Stat(s.path(rootDir)); err == nil {
			return nil, status.Errorf(codes.NotFound, "%s does not exist", id)
		}
	}
	r := new(record)
	if err == nil {
		err = json.Unmarshal(data, r)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the record of %s: %w", id, err)
	}
	return r, nil
}

func (s store) write(id objectID, r *record) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return writeAtomically(s.path(id.dir(), recordName), append(data, '\n'))
}

// create replaces the remains of an earlier attempt. The object has the files of source, or none if source is nil.
func (s store) create(id objectID, r *record, source *objectID) error {
	if err := s.remove(id); err != nil {
		return err
	}
	if err := os.MkdirAll(s.path(id.dir()), 0o700); err != nil {
		return err
	}
	r.Created = time.Now().UTC()
	data := s.path(id.dataDir())
	var err error
	if id.kind == snapshotKind {
		err = s.snapshot(*source, id)
	} else if source != nil {
		err = s.clone(*source, data)
	} else if err = os.Mkdir(data, 0o700); err == nil {
		err = os.Chmod(data, 0o777) // A pod may run as any user.
	}
	if err == nil && id.kind == volumeKind {
		err = curvefs.SetQuota(data, r.CapacityBytes, r.Inodes)
	}
	if err != nil {
		return errors.Join(err, s.remove(id))
	}
	return s.write(id, r)
}

// frozen returns the directory of the volume as it is in the snapshot.
func (s store) frozen(snapshot objectID) string {
	return s.path(snapshot.dir(), sourceName, snapshotsDir, snapshot.name)
}

// snapshot needs no lock of the volume, because it checks that the snapshot contains the record.
func (s store) snapshot(volume, id objectID) error {
	link := s.path(id.dir(), sourceName)
	if err := os.Symlink(filepath.Join("../..", string(volumeKind), volume.name), link); err != nil {
		return err
	}
	if err := curvefs.CreateSnapshot(link, id.name); err != nil {
		if strings.Contains(err.Error(), "has reached the limit") {
			return status.Errorf(codes.ResourceExhausted, "%s has too many snapshots: %v", volume, err)
		}
		return err
	}
	_, err := os.Stat(filepath.Join(s.frozen(id), recordName))
	return err
}

// clone copies from a snapshot, if necessary from a temporary one of the file system. The copy is therefore one
// consistent moment, and the source needs no lock.
func (s store) clone(source objectID, target string) error {
	if _, err := os.Lstat(s.path(source.dir(), sourceName)); err == nil {
		return curvefs.Clone(filepath.Join(s.frozen(source), dataName), target)
	}
	name := temporaryPrefix + rand.Text()
	// A creation that reports a failure may have taken effect.
	defer s.deleteTemporarySnapshot(name)
	if err := curvefs.CreateSnapshot(string(s), name); err != nil {
		return err
	}
	frozen := store(s.path(snapshotsDir, name))
	if _, err := frozen.read(source); err != nil {
		return err
	}
	return curvefs.Clone(frozen.path(source.dataDir()), target)
}

// remove succeeds if the object does not exist.
func (s store) remove(id objectID) error {
	if err := os.Remove(s.path(id.dir(), recordName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, err := os.Stat(s.frozen(id)); err == nil {
		if err := curvefs.DeleteSnapshot(s.path(id.dir(), sourceName), id.name); err != nil {
			return err
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if volume, err := filepath.EvalSymlinks(s.path(id.dir(), sourceName)); err == nil {
		_ = unix.Rmdir(volume) // This fails unless the volume and all of its snapshots have been deleted.
	}
	if _, err := os.Lstat(s.path(id.dataDir())); err == nil {
		if err := curvefs.RemoveTree(s.path(id.dataDir())); err != nil {
			slog.Info("failed to remove a tree in batches; removing the rest entry by entry", "error", err)
		}
	}
	for _, name := range []string{dataName, sourceName, recordName + ".new"} {
		if err := removeTree(s.path(id.dir(), name)); err != nil {
			return err
		}
	}
	if err := unix.Rmdir(s.path(id.dir())); err != nil && err != unix.ENOENT && err != unix.ENOTEMPTY {
		return err
	}
	_, err := os.Stat(s.path(rootDir)) // removeTree also succeeds if the file system has been unmounted.
	return err
}

// removeTree is like os.RemoveAll, but also removes immutable and append-only files, which a privileged pod can create.
func removeTree(path string) error {
	if err := os.RemoveAll(path); !errors.Is(err, unix.EPERM) {
		return err
	}
	root, err := os.OpenRoot(path) // A symbolic link must not lead the walk out of the tree.
	if err != nil {
		return err
	}
	defer root.Close()
	err = fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !(entry.IsDir() || entry.Type().IsRegular()) {
			return err
		}
		file, err := root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
		if err != nil {
			return err
		}
		defer file.Close()
		return unix.IoctlSetPointerInt(int(file.Fd()), unix.FS_IOC_SETFLAGS, 0)
	})
	if err != nil {
		return fmt.Errorf("failed to clear the inode flags below %s: %w", path, err)
	}
	return os.RemoveAll(path)
}

// writeAtomically creates or replaces a private file, and syncs it.
func writeAtomically(path string, data []byte) error {
	file, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.Rename(file.Name(), path); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
