// Command curvefs-csi is the CSI driver of CurveFS. See docs/kubernetes.md and docs/design/cluster.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"curvefs/csi/internal/curvefs"
	"curvefs/csi/internal/driver"
	"curvefs/csi/internal/mounter"
)

// scripts/build_csi.sh sets the version.
var version = "development"

const usage = `Usage: curvefs-csi ROLE [OPTIONS]

  controller   Create, expand, clone and delete volumes and snapshots.
  node         Serve the kubelet of one node.
  mounter      Run the mount processes of one node.
  version      Print the version.

'curvefs-csi ROLE --help' lists the options of a role. The controller and the mounter run 'curvefs' from PATH,
which finds the cluster through CURVEFS_INVITATION, or else through CURVEFS_MDS and CURVEFS_TLS_*.
`

// The exit codes are those of the curvefs command.
const (
	exitFailed = 8
	exitUsage  = 16
)

const (
	socketHelp = "Path of the Unix socket to listen on."
	nameHelp   = "Name of the driver in Kubernetes."
	mdsHelp    = "Addresses of the MDS servers, as HOST:PORT,... The default comes from the environment."
)

// options holds the command line of one role.
type options struct {
	*flag.FlagSet
	requiredNames []string
}

func (o *options) required(name, help string) *string {
	o.requiredNames = append(o.requiredNames, name)
	return o.String(name, "", help+" Required.")
}

// parse exits the program if the command line is invalid or asks for help.
func (o *options) parse() {
	err := o.Parse(os.Args[2:])
	if errors.Is(err, flag.ErrHelp) {
		os.Exit(0)
	}
	if err != nil {
		os.Exit(exitUsage)
	}
	if o.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "%s: unexpected argument %q\n", o.Name(), o.Arg(0))
		os.Exit(exitUsage)
	}
	for _, name := range o.requiredNames {
		if o.Lookup(name).Value.String() == "" {
			fmt.Fprintf(os.Stderr, "%s: --%s is required\n", o.Name(), name)
			os.Exit(exitUsage)
		}
	}
}

// listen creates the socket's directory, and replaces the socket that a previous process has left. Only the owner can
// connect to the new one.
func listen(path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return nil, err
	}
	slog.Info("listening", "socket", path, "version", version)
	return net.Listen("unix", path)
}

func runController(ctx context.Context, o *options) error {
	socket, name, mds := o.required("socket", socketHelp), o.required("driver-name", nameHelp), o.String("mds", "", mdsHelp)
	dir := o.required("work-dir", "Directory in which the controller mounts the file systems.")
	keyFile := o.required("token-key-file", "File with at least 32 random bytes, which encrypt the stored tokens.")
	fileSystems := o.String("file-systems", "", "Comma-separated names of the file systems that hold dynamic volumes.")
	forks := o.Bool("forks", true, "Fork the source of a new volume. Clients of version 0.1.0 cannot mount a forked file system.")
	o.parse()
	names := strings.FieldsFunc(*fileSystems, func(c rune) bool { return c == ',' })
	controller, err := driver.NewController(curvefs.Cluster{MDS: *mds}, names, *dir, *keyFile, *forks)
	if err != nil {
		return err
	}
	listener, err := listen(*socket)
	if err != nil {
		return err
	}
	return controller.Serve(ctx, listener, driver.Identity{Name: *name, Version: version})
}

func runNode(ctx context.Context, o *options) error {
	socket, name := o.required("socket", socketHelp), o.required("driver-name", nameHelp)
	nodeName := o.required("node-name", "Name of this node.")
	keyFile := o.required("key-file", "File with the private key of this node. A missing file is created.")
	mounterSocket := o.required("mounter-socket", "Path of the mounter's socket.")
	o.parse()
	listener, err := listen(*socket)
	if err != nil {
		return err
	}
	node, err := driver.NewNode(*nodeName, *keyFile, mounter.NewClient(*mounterSocket))
	if err != nil {
		return err
	}
	return node.Serve(ctx, listener, driver.Identity{Name: *name, Version: version})
}

func runMounter(ctx context.Context, o *options) error {
	socket, mds := o.required("socket", socketHelp), o.String("mds", "", mdsHelp)
	o.parse()
	listener, err := listen(*socket)
	if err != nil {
		return err
	}
	return mounter.Serve(ctx, listener, curvefs.Cluster{MDS: *mds})
}

func main() {
	role := ""
	if len(os.Args) > 1 {
		role = os.Args[1]
	}
	var run func(context.Context, *options) error
	switch role {
	case "controller":
		run = runController
	case "node":
		run = runNode
	case "mounter":
		run = runMounter
	case "version":
		fmt.Println("curvefs-csi", version)
		return
	case "help", "--help", "-h":
		fmt.Print(usage)
		return
	default:
		fmt.Fprint(os.Stderr, usage)
		os.Exit(exitUsage)
	}
	syscall.Umask(0o077)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	if err := run(ctx, &options{FlagSet: flag.NewFlagSet("curvefs-csi "+role, flag.ContinueOnError)}); err != nil {
		slog.Error("exiting after a failure", "role", role, "error", err)
		os.Exit(exitFailed)
	}
}
