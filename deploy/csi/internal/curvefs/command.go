// Package curvefs runs the curvefs command, which must be on PATH and inherits this process's environment.
//
// Commands do not take a context. A caller's deadline must not cancel a long clone, because every retry would start it
// again.
package curvefs

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Cluster names a CurveFS cluster.
type Cluster struct {
	MDS string // HOST:PORT,... If it is empty, the environment names the cluster.
}

// url returns the name of a file system on a command line.
func (c Cluster) url(fileSystem string) string {
	if c.MDS == "" {
		return "curvefs://" + fileSystem
	}
	return "mds://" + c.MDS + "/" + fileSystem
}

// Token describes an access token.
type Token struct {
	ID      uint32   `json:"id"`
	Created unixTime `json:"created"`
	Comment string   `json:"comment"`
}

// unixTime counts seconds since the epoch. The driver stores it as a number, and the command prints it as in RFC 3339.
type unixTime int64

func (u *unixTime) UnmarshalJSON(data []byte) error {
	var t time.Time
	if t.UnmarshalJSON(data) != nil {
		return json.Unmarshal(data, (*int64)(u))
	}
	*u = unixTime(t.Unix())
	return nil
}

// run decodes the output into result, unless that is nil. An error never includes the standard output, which may
// contain a token.
func run(result any, args ...string) error {
	var stdout, stderr bytes.Buffer
	command := exec.Command("curvefs", args...)
	if result != nil {
		command.Args = append(command.Args, "--json")
	}
	command.Stdout, command.Stderr = &stdout, &stderr
	if err := command.Run(); err != nil {
		return fmt.Errorf("'curvefs %s' failed (%v): %s", strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	if result != nil && json.Unmarshal(stdout.Bytes(), result) != nil {
		return fmt.Errorf("'curvefs %s' printed unexpected output", strings.Join(args, " "))
	}
	return nil
}

// A mount runs at most eight commands at a time. Clones and removals take long, so they may use only half of these slots.
var (
	commandSlots = make(chan struct{}, 8)
	cloneSlots   = make(chan struct{}, 4)
)

// runInMount runs a command that a mount's process executes.
func runInMount(args ...string) error {
	commandSlots <- struct{}{}
	defer func() { <-commandSlots }()
	return run(nil, args...)
}

// CreateToken returns a new token and its secret. The options are those of 'curvefs fs token create'.
func (c Cluster) CreateToken(fileSystem, comment string, options ...string) (Token, string, error) {
	var created struct {
		Token
		Secret string `json:"token"`
	}
	args := []string{"fs", "token", "create", c.url(fileSystem), "--comment", comment}
	err := run(&created, append(args, options...)...)
	return created.Token, created.Secret, err
}

// FindTokens returns the tokens that have the comment.
func (c Cluster) FindTokens(fileSystem, comment string) ([]Token, error) {
	var all, found []Token
	err := run(&all, "fs", "token", "list", c.url(fileSystem))
	for _, token := range all {
		if token.Comment == comment {
			found = append(found, token)
		}
	}
	return found, err
}

// RevokeToken succeeds once the MDS has recorded the revocation, even if a metaserver has not confirmed it. Otherwise
// one failed metaserver would stop the controller.
func (c Cluster) RevokeToken(fileSystem string, token Token) error {
	err := run(nil, "fs", "token", "revoke", c.url(fileSystem), fmt.Sprint(token.ID), "--timeout", "5s")
	if err == nil {
		return nil
	}
	if left, listErr := c.FindTokens(fileSystem, token.Comment); listErr != nil || slices.Contains(left, token) {
		return err
	}
	slog.Warn("a metaserver has not confirmed the revocation of a token", "id", token.ID, "error", err)
	return nil
}

// SetQuota sets both limits of a directory. A value of 0 means no limit.
func SetQuota(path string, bytes, inodes int64) error {
	return runInMount("quota", "set", path, "--bytes", strconv.FormatInt(bytes, 10), "--inodes", strconv.FormatInt(inodes, 10))
}

// Clone copies a tree within one mount, without its quotas.
func Clone(source, target string) error {
	cloneSlots <- struct{}{}
	defer func() { <-cloneSlots }()
	return runInMount("clone", source, target)
}

// Fork creates the file system `name` from a directory, without its quotas.
func Fork(dir, name string) error {
	return runInMount("fork", "create", dir, name)
}

// DeleteFork fails if the fork is mounted, has forks or does not exist.
func (c Cluster) DeleteFork(name string) error {
	return run(nil, "fork", "delete", c.url(name))
}

// Lacks reports whether the cluster has confirmed that it has no such file system.
func (c Cluster) Lacks(fileSystem string) bool {
	type entry struct{ Name string }
	var all []entry
	args := []string{"fs", "list"}
	if c.MDS != "" {
		args = append(args, "--mds", c.MDS)
	}
	return run(&all, args...) == nil && !slices.Contains(all, entry{fileSystem})
}

// CreateSnapshot takes a snapshot of a directory. For the mount point, that is one of the whole file system.
func CreateSnapshot(dir, name string) error {
	return runInMount("snapshot", "create", dir, name)
}

// DeleteSnapshot deletes a snapshot of a directory.
func DeleteSnapshot(dir, name string) error {
	return runInMount("snapshot", "delete", dir, name)
}

// RemoveTree removes a directory with its contents, and the snapshots of all directories in it.
func RemoveTree(dir string) error {
	cloneSlots <- struct{}{}
	defer func() { <-cloneSlots }()
	return runInMount("rm", "-r", "--snapshots", dir)
}
