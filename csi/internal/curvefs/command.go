// Package curvefs runs the curvefs command, which must be on PATH and inherits this process's environment.
//
// Commands do not take a context. A caller's deadline must not cancel a long clone, because every retry would start it
// again.
package curvefs

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
)

// Cluster names a CurveFS cluster.
type Cluster struct {
	MDS string // HOST:PORT,...
}

// Token describes an access token.
type Token struct {
	ID      uint32 `json:"id"`
	Created int64  `json:"created"` // Seconds since the epoch.
	Comment string `json:"comment"`
}

// run decodes the output into result, unless that is nil. An error never includes the standard output, which may
// contain a token.
func run(result any, args ...string) error {
	var stdout, stderr bytes.Buffer
	command := exec.Command("curvefs", append(args, "--json")...)
	command.Stdout, command.Stderr = &stdout, &stderr
	if err := command.Run(); err != nil {
		return fmt.Errorf("'curvefs %s' failed (%v): %s", strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	if result != nil && json.Unmarshal(stdout.Bytes(), result) != nil {
		return fmt.Errorf("'curvefs %s' printed unexpected output", strings.Join(args, " "))
	}
	return nil
}

// CreateToken returns a new token and its secret. If subdir is empty, the token is for the whole file system.
func (c Cluster) CreateToken(fileSystem, subdir, comment string) (Token, string, error) {
	var created struct {
		Token
		Secret string `json:"token"`
	}
	args := []string{"fs", "token", "create", fileSystem, "--mds", c.MDS, "--comment", comment}
	if subdir != "" {
		args = append(args, "--subdir", subdir)
	}
	err := run(&created, args...)
	return created.Token, created.Secret, err
}

// FindTokens returns the tokens that have the comment.
func (c Cluster) FindTokens(fileSystem, comment string) ([]Token, error) {
	var all, found []Token
	err := run(&all, "fs", "token", "list", fileSystem, "--mds", c.MDS)
	for _, token := range all {
		if token.Comment == comment {
			found = append(found, token)
		}
	}
	return found, err
}

// RevokeToken fails if a metaserver does not confirm the revocation. The MDS may have recorded it nevertheless.
func (c Cluster) RevokeToken(fileSystem string, id uint32) error {
	return run(nil, "fs", "token", "revoke", fileSystem, fmt.Sprint(id), "--mds", c.MDS, "--timeout", "15s")
}

// SetQuota sets both limits of a directory. A value of 0 means no limit.
func SetQuota(path string, bytes, inodes int64) error {
	return run(nil, "quota", "set", path, "--bytes", strconv.FormatInt(bytes, 10), "--inodes", strconv.FormatInt(inodes, 10))
}

// Clone copies a tree within one mount, without its quotas.
func Clone(source, target string) error { return run(nil, "clone", source, target) }

// CreateSnapshot takes a snapshot of the whole file system.
func CreateSnapshot(mountPoint, name string) error {
	return run(nil, "snapshot", "create", mountPoint, name)
}

// DeleteSnapshot deletes a snapshot of the whole file system.
func DeleteSnapshot(mountPoint, name string) error {
	return run(nil, "snapshot", "delete", mountPoint, name)
}
