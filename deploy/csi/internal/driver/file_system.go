package driver

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"curvefs/csi/internal/curvefs"
	"curvefs/csi/internal/keylock"
	"curvefs/csi/internal/mounttable"
)

const (
	controllerTokenComment = "CSI controller"
	allTokens              = math.MaxUint32
)

// fileSystem owns the controller's mount of one file system. It is safe for concurrent use.
type fileSystem struct {
	name    string
	cluster curvefs.Cluster
	workDir string
	locks   keylock.Set // By object ID. The key `name` serializes mounting.
	mount   atomic.Pointer[curvefs.Mount]

	isFork       bool // It exists only during one call of within.
	createsForks bool
	sweeping     sync.Mutex // It is held during a pass of deleteUnusedForks.
	sweepWanted  atomic.Bool
}

// lock returns the store and holds the lock of one object until the caller calls unlock.
func (f *fileSystem) lock(ctx context.Context, id objectID) (s store, unlock func(), err error) {
	if unlock, err = f.locks.Lock(ctx, id.String()); err != nil {
		return "", nil, err
	}
	if s, err = f.open(ctx); err != nil {
		unlock()
		return "", nil, err
	}
	return s, unlock, nil
}

// open mounts the file system, unless the current mount works.
func (f *fileSystem) open(ctx context.Context) (store, error) {
	unlock, err := f.locks.Lock(ctx, f.name)
	if err != nil {
		return "", err
	}
	defer unlock()
	if m := f.mount.Load(); m != nil {
		// EPERM means that the token has been revoked.
		if _, err := os.ReadDir(store(m.Path).path(rootDir)); m.Running() && !errors.Is(err, syscall.EPERM) {
			return store(m.Path), nil
		}
		f.close()
	}
	s, err := f.startMount()
	if err != nil {
		return "", status.Errorf(codes.Unavailable, "the file system %q is not available: %v", f.name, err)
	}
	go f.removeIncomplete(s)
	return s, nil
}

// startMount revokes the tokens of earlier controllers, which fences one that is still running. Token IDs increase, so
// of two controllers that start together, the one with the newer token fences the other.
func (f *fileSystem) startMount() (store, error) {
	var options []string
	if f.isFork {
		options = append(options, "--trust-client") // Otherwise the token is confined to the fork's root.
	}
	created, token, err := f.cluster.CreateToken(f.name, controllerTokenComment, options...)
	if err == nil {
		err = f.revokeTokens(f.name, controllerTokenComment, created.ID-1)
	}
	if err != nil {
		return "", err
	}
	// Each mount has its own path, so that an operation that began on a failed mount cannot continue on the next.
	path, err := os.MkdirTemp(f.workDir, f.name+".")
	if err != nil {
		return "", err
	}
	m, err := f.cluster.Mount(f.name, token, path, []string{"sync-metadata", "timeout=1m", "memory-cache-size=64MiB"})
	if err != nil {
		return "", errors.Join(err, os.Remove(path))
	}
	f.mount.Store(m)
	if err := store(path).prepare(); err != nil {
		f.close()
		return "", err
	}
	slog.Info("mounted a file system", "name", f.name, "path", path)
	return store(path), nil
}

func (f *fileSystem) close() {
	if m := f.mount.Swap(nil); m != nil {
		if err := errors.Join(m.Unmount(), os.Remove(m.Path)); err != nil {
			slog.Warn("failed to unmount a file system cleanly", "name", f.name, "error", err)
		}
	}
}

// revokeTokens revokes the tokens of the file system or fork `name` that have the comment and an ID of at most lastID.
func (f *fileSystem) revokeTokens(name, comment string, lastID uint32) error {
	tokens, err := f.cluster.FindTokens(name, comment)
	for _, token := range tokens {
		if token.ID <= lastID {
			err = errors.Join(err, f.cluster.RevokeToken(name, token))
		}
	}
	return err
}

// removeIncomplete deletes the directories of the objects whose creation or deletion was interrupted.
func (f *fileSystem) removeIncomplete(s store) {
	for _, k := range []kind{volumeKind, snapshotKind} {
		entries, err := os.ReadDir(s.path(rootDir, string(k)))
		for _, entry := range entries {
			id := objectID{f.name, k, entry.Name()}
			unlock, _ := f.locks.Lock(context.Background(), id.String())
			if _, readErr := s.read(id); status.Code(readErr) == codes.NotFound {
				slog.Info("removing an incomplete directory", "id", id)
				err = errors.Join(err, f.remove(s, id))
			}
			unlock()
		}
		if err != nil {
			slog.Warn("failed to remove incomplete directories", "name", f.name, "error", err)
		}
	}
}

// removeOldMountPoints cleans up after an earlier controller that used the same directory.
func removeOldMountPoints(workDir string) error {
	entries, err := os.ReadDir(workDir)
	for _, entry := range entries {
		path := filepath.Join(workDir, entry.Name())
		err = errors.Join(err, mounttable.Detach(path))
		_ = syscall.Rmdir(path) // Anything but an empty directory is not a mount point of the controller.
	}
	return err
}
