package driver

// A volume with a source is a fork of the source's directory. Its record stays in the store of the managed file system.
//
// A fork is a store too. In it, /csi/volumes/NAME is a symbolic link to the root, which holds the files of the volume
// that the fork was created for. The fork also holds the snapshots of that volume, and any volumes that had to be
// cloned from them, because neither a snapshot nor a clone can leave its file system.
//
// An object in a fork has the symbolic link "fork", whose target is the fork's name, and a reference, which is an entry
// of /csi/forks/FORK. Both exist before the object's files do, and outlive them. A fork is deleted when it has no
// references, mounts or forks.

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"curvefs/csi/internal/curvefs"
)

const (
	forksDir     = rootDir + "/forks"
	forkLinkName = "fork"
	// A fork may outlive its volume, so a random suffix distinguishes it from that of a later volume with the same name.
	forkSuffixLength = 8
)

var errNotForked = errors.New("the source could not be forked")

func (id objectID) forkPrefix() string { return "csi-" + id.name + "-" }

// isRootOf reports whether the fork was created for this object.
func (id objectID) isRootOf(fork string) bool {
	suffix, found := strings.CutPrefix(fork, id.forkPrefix())
	return id.kind == volumeKind && found && len(suffix) == forkSuffixLength
}

func (s store) reference(fork string, id objectID) string {
	return s.path(forksDir, fork, string(id.kind)+"."+id.name)
}

// lockFork serializes the mounts, the new references and the deletion of a fork. A caller may hold an object's lock.
func (f *fileSystem) lockFork(fork string) (unlock func()) {
	unlock, _ = f.locks.Lock(context.Background(), filepath.Join(forksDir, fork))
	return unlock
}

// within runs action on the store of a fork, or on s if fork is empty. A fork is mounted only meanwhile, because each
// mount is a process.
func (f *fileSystem) within(s store, fork string, action func(store) error) error {
	if fork == "" {
		return action(s)
	}
	defer f.lockFork(fork)()
	temporary := &fileSystem{name: fork, cluster: f.cluster, workDir: f.workDir, isFork: true}
	inner, err := temporary.startMount()
	if err != nil {
		return err
	}
	defer temporary.close()
	return action(inner)
}

// unlessGone returns err, or nil if the fork does not exist.
func (f *fileSystem) unlessGone(fork string, err error) error {
	if err != nil && f.cluster.Lacks(fork) {
		return nil
	}
	return err
}

// createIn creates an object in the fork r.Fork. The function populate provides its files.
func (f *fileSystem) createIn(s store, id objectID, r *record, populate func() error) error {
	unlock := f.lockFork(r.Fork)
	err := os.MkdirAll(s.path(id.dir()), 0o700)
	if err == nil {
		err = os.Symlink(r.Fork, s.path(id.dir(), forkLinkName))
	}
	if err == nil {
		err = os.MkdirAll(s.reference(r.Fork, id), 0o700)
	}
	unlock()
	r.Created = time.Now().UTC()
	if err == nil {
		err = populate()
	}
	if err != nil {
		return errors.Join(err, f.remove(s, id))
	}
	return s.write(id, r)
}

// create is like store.create, but forks the source of a volume if it can. sourceFork is the fork that holds the source.
func (f *fileSystem) create(s store, id objectID, r *record, source *objectID, sourceFork string) error {
	if err := f.remove(s, id); err != nil {
		return err
	}
	if source != nil && id.kind == volumeKind && f.createsForks {
		r.Fork = id.forkPrefix() + strings.ToLower(rand.Text()[:forkSuffixLength])
		err := f.createIn(s, id, r, func() error { return f.fork(s, id, r, *source, sourceFork) })
		if !errors.Is(err, errNotForked) {
			return err
		}
		slog.Warn("failed to fork a volume; cloning it instead", "id", id, "error", err)
		if err := f.remove(s, id); err != nil {
			return err
		}
	}
	if r.Fork = sourceFork; r.Fork == "" {
		return s.create(id, r, source)
	}
	return f.createIn(s, id, r, func() error {
		return f.within(s, r.Fork, func(inner store) error { return inner.create(id, r, source) })
	})
}

// fork needs no lock of the source, because it checks that the fork contains the source's record.
func (f *fileSystem) fork(s store, id objectID, r *record, source objectID, sourceFork string) error {
	err := f.within(s, sourceFork, func(from store) error {
		dir := from.path(source.dir())
		if _, err := os.Lstat(filepath.Join(dir, sourceName)); err == nil {
			dir = from.frozen(source)
		}
		if err := curvefs.Fork(dir, r.Fork); err != nil {
			return errors.Join(errNotForked, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return f.within(s, r.Fork, func(inner store) error {
		if _, err := os.Stat(inner.path(recordName)); err != nil {
			return err
		}
		link := inner.path(id.dir()) // The fork may have inherited that of an earlier volume with this name.
		if err := errors.Join(os.RemoveAll(link), os.Symlink("../..", link)); err != nil {
			return err
		}
		return curvefs.SetQuota(inner.path(dataName), r.CapacityBytes, r.Inodes)
	})
}

// remove is like store.remove, but also handles an object in a fork. It succeeds even if the fork must remain for now.
func (f *fileSystem) remove(s store, id objectID) error {
	link := s.path(id.dir(), forkLinkName)
	fork, err := os.Readlink(link)
	if errors.Is(err, fs.ErrNotExist) {
		return s.remove(id)
	} else if err != nil {
		return err
	}
	if err := os.RemoveAll(s.path(id.dir(), recordName)); err != nil {
		return err
	}
	err = f.revokeTokens(fork, id.tokenComment(), allTokens)
	if err == nil && !id.isRootOf(fork) {
		err = f.within(s, fork, func(inner store) error { return inner.remove(id) })
	}
	if err := f.unlessGone(fork, err); err != nil {
		return err
	}
	if err := os.RemoveAll(s.reference(fork, id)); err != nil {
		return err
	}
	if err := os.Remove(link); err != nil {
		return err
	}
	if f.deleteIfUnused(s, fork) {
		go f.deleteUnusedForks(s) // The fork may have been the last one of a deleted volume.
	}
	return s.remove(id)
}

// deleteIfUnused reports whether it has deleted the fork.
func (f *fileSystem) deleteIfUnused(s store, fork string) bool {
	defer f.lockFork(fork)()
	if references, err := os.ReadDir(s.path(forksDir, fork)); err != nil || len(references) > 0 {
		return false
	}
	err := f.cluster.DeleteFork(fork)
	if err != nil && strings.Contains(err.Error(), "has forks") {
		return false
	}
	if err = f.unlessGone(fork, err); err == nil {
		err = os.Remove(s.path(forksDir, fork))
	}
	if err != nil {
		slog.Info("failed to delete an unused fork; will retry", "name", fork, "error", err)
	}
	return err == nil
}

// deleteUnusedForks repeats its pass after a deletion, which may have released the origin of that fork.
func (f *fileSystem) deleteUnusedForks(s store) {
	for f.sweepWanted.Store(true); f.sweepWanted.Load() && f.sweeping.TryLock(); f.sweeping.Unlock() {
		f.sweepWanted.Store(false)
		forks, _ := os.ReadDir(s.path(forksDir))
		for _, fork := range forks {
			if f.deleteIfUnused(s, fork.Name()) {
				f.sweepWanted.Store(true)
			}
		}
	}
}
