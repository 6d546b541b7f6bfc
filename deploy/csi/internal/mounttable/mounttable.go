// Package mounttable inspects and changes the mounts of this process's mount namespace.
package mounttable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Entry describes one mount.
type Entry struct {
	Device   string // A bind mount has the device number of its source.
	Type     string
	ReadOnly bool
}

// IsCurveFS reports whether e, which may be nil, is a mount of CurveFS.
func (e *Entry) IsCurveFS() bool { return e != nil && e.Type == "fuse.curvefs" }

// Find returns the topmost mount at path, or nil if there is none. It does not access the mount, so it neither
// blocks during an outage nor fails after the mount's process has exited.
func Find(path string) (*Entry, error) {
	path = filepath.Clean(path)
	parent, err := filepath.EvalSymlinks(filepath.Dir(path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	table, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	return findInTable(string(table), filepath.Join(parent, filepath.Base(path))), nil
}

// proc_pid_mountinfo(5) describes the format of the table.
var escaper = strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`)

func findInTable(table, path string) *Entry {
	var found *Entry
	escaped := escaper.Replace(path)
	for line := range strings.Lines(table) {
		mount, source, _ := strings.Cut(line, " - ")
		if fields := strings.Split(mount, " "); len(fields) >= 6 && fields[4] == escaped {
			kind, _, _ := strings.Cut(source, " ")
			found = &Entry{Device: fields[2], Type: kind, ReadOnly: slices.Contains(strings.Split(fields[5], ","), "ro")}
		}
	}
	return found
}

// Bind mounts source at target. It needs Linux 5.12.
//
// The mount is read-only before it is attached. A remount would not propagate to the host's mount namespace, and a
// crash before the remount would leave a writable mount.
func Bind(source, target string, readOnly bool) error {
	tree, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err == nil {
		defer unix.Close(tree)
		if readOnly {
			err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
		}
	}
	if err == nil {
		err = unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH)
	}
	if err != nil {
		return fmt.Errorf("failed to bind %s to %s: %w", source, target, err)
	}
	return nil
}

// Detach removes all mounts of CurveFS at path, even if they are in use. It succeeds if there is none.
func Detach(path string) error {
	for {
		entry, err := Find(path)
		if err != nil || !entry.IsCurveFS() {
			return err
		}
		if err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return fmt.Errorf("failed to unmount %s: %w", path, err)
		}
	}
}
