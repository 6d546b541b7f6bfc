package curvefs

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"curvefs/csi/internal/mounttable"
)

const (
	mountTimeout = 2 * time.Minute
	// The time that an unmounted process has to exit before it receives signals.
	exitTimeout = 10 * time.Second
)

// Mount is a mount whose process is a child of this one.
type Mount struct {
	Path     string
	command  *exec.Cmd
	exited   chan struct{}
	exitErr  error  // It is valid after exited is closed.
	lastLine string // The last line of the log. It is valid after exited is closed.
}

// Mount mounts a file system at path, and returns when the mount is ready. The process logs to standard error, with
// path as the prefix of each line.
func (c Cluster) Mount(fileSystem, token, path string, options []string) (*Mount, error) {
	args := []string{"mount", c.url(fileSystem), path, "-f"}
	if len(options) > 0 {
		args = append(args, "-o", strings.Join(options, ","))
	}
	m := &Mount{Path: path, command: exec.Command("curvefs", args...), exited: make(chan struct{})}
	// Every user can read a command line, but only root can read the environment.
	m.command.Env = append(os.Environ(), "CURVEFS_TOKEN="+token)
	log, err := m.command.StderrPipe()
	if err == nil {
		err = m.command.Start()
	}
	if err != nil {
		return nil, err
	}
	go func() {
		m.copyLog(log)
		m.exitErr = m.command.Wait()
		close(m.exited)
	}()
	for deadline := time.Now().Add(mountTimeout); !m.Running(); {
		if m.waitForExit(20 * time.Millisecond) {
			return nil, fmt.Errorf("failed to mount %q at %s: %s", fileSystem, path, m.lastLine)
		}
		if time.Now().After(deadline) {
			_ = m.command.Process.Kill()
			_ = mounttable.Detach(path)
			return nil, fmt.Errorf("mounting %q at %s took more than %v; check the cluster", fileSystem, path, mountTimeout)
		}
	}
	return m, nil
}

func (m *Mount) copyLog(log io.Reader) {
	for lines := bufio.NewReader(log); ; {
		line, err := lines.ReadString('\n')
		// A usage error ends with a hint that does not name the cause.
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "Run 'curvefs") {
			fmt.Fprintf(os.Stderr, "%s: %s\n", m.Path, line)
			m.lastLine = line
		}
		if err != nil {
			return
		}
	}
}

func (m *Mount) waitForExit(timeout time.Duration) bool {
	select {
	case <-m.exited:
		return true
	case <-time.After(timeout):
		return false
	}
}

// Running reports whether the process runs and its mount is attached. It does not access the mount. If the mount
// table is unreadable, a running process counts as mounted, so that a caller does not replace a working mount.
func (m *Mount) Running() bool {
	select {
	case <-m.exited:
		return false
	default:
		entry, err := mounttable.Find(m.Path)
		return err != nil || entry.IsCurveFS()
	}
}

// Unmount returns when the process has exited, and fails if the process could not store all data. Bind mounts that
// still exist stop working.
func (m *Mount) Unmount() error {
	// A detached mount that is still referenced would not write back the kernel's dirty pages.
	if fd, err := unix.Open(m.Path, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err == nil {
		_ = unix.Syncfs(fd) // The application's own fsync or close reports write errors.
		_ = unix.Close(fd)
	}
	if err := mounttable.Detach(m.Path); err != nil {
		return err
	}
	// A container that was started with a private copy of the host's mounts retains the file system indefinitely.
	// The second signal makes the process disconnect from the kernel.
	for timeout, signals := exitTimeout, 0; signals < 2 && !m.waitForExit(timeout); signals++ {
		_ = m.command.Process.Signal(syscall.SIGTERM)
		timeout = time.Second
	}
	<-m.exited
	if m.exitErr != nil {
		return fmt.Errorf("the process of the mount %s failed (%v): %s", m.Path, m.exitErr, m.lastLine)
	}
	return nil
}
