package main

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	mounts  = 3
	workers = 3 * mounts // Worker w uses mount w % mounts.

	wholeFile = 256 << 10 // The length of a read of the whole file. No file grows to this size.
	sigbus    = unix.EFAULT
)

var pageSize = os.Getpagesize()

// A Call is one operation of a worker. The generator sets the arguments, and the worker adds the results.
// worker.go shows what each Op does.
type Call struct {
	Op     string
	Worker int

	Path, Target   string        // Namespace operations have a Path. All others use the one file of the round.
	Descriptor     int           // Names a descriptor of the worker. With 0, the call opens and closes its own.
	Flags          int           // The flags of "open-file".
	Offset, Length int           // A range of bytes. "truncate" has the new size in Offset.
	Value          byte          // Each byte of a write, or the mode of a mkdir. Unique in the round, and not 0.
	CheckSize      bool          // An access to a mapping starts with fstat, and stays within the size.
	Lock           string        // "flock", "fcntl" or "ofd".
	Shared, Wait   bool          // The mode of a lock.
	Poll           bool          // The worker repeats the call for a while.
	Delay          time.Duration // The worker sleeps for this long first.

	Start, End  int64 // Nanoseconds of CLOCK_MONOTONIC.
	Errno       unix.Errno
	Inode       Inode
	Links, Size int
	Data        []Run // What a read returned, starting at Offset.

	// The models derive these from the history.
	synced  int64 // The time by which a write must be visible on all mounts.
	located bool  // A read has shown the Offset of this append.
	opendir *Call // The call that has opened the directory of heldPath.
	quiet   bool  // No change of a name overlaps the call, so its link count is exact.
}

// An Inode identifies a file by its inode number, and a directory by its mode, because mkdir returns no number.
// The zero value means that a name does not exist.
type Inode struct {
	Number uint64
	IsDir  bool
}

func (i Inode) exists() bool { return i != Inode{} }

// A Run is a sequence of equal bytes.
type Run struct {
	Value  byte
	Length int
}

func (c *Call) mount() int { return c.Worker % mounts }

func (c *Call) process() string { return fmt.Sprintf("%c%d", 'A'+c.mount(), c.Worker/mounts) }

func (c *Call) end() int { return c.Offset + c.Length }

func (c *Call) is(ops ...string) bool { return slices.Contains(ops, c.Op) }

func (c *Call) overlaps(start, end int64) bool { return c.Start <= end && start <= c.End }

func (c *Call) reads() bool { return c.is("read", "sendfile", "mmap") }

func (c *Call) writes() bool { return c.is("pwrite", "store", "append") }

func (c *Call) renames() bool { return c.is("rename", "rename-noreplace", "rename-exchange") }

func (c *Call) truncates() bool {
	return c.Errno == 0 && (c.Op == "truncate" || c.Flags&unix.O_TRUNC != 0)
}

// observes reports whether a model can leave the call out without affecting the other calls.
func (c *Call) observes() bool { return c.Errno != 0 || c.reads() || c.is("stat", "fstat", "open") }

func errorName(errno unix.Errno) string {
	if errno == sigbus {
		return "SIGBUS"
	}
	return unix.ErrnoName(errno)
}

// String returns the arguments and the results.
func (c *Call) String() string {
	var words []string
	add := func(condition bool, format string, args ...any) {
		if condition {
			words = append(words, fmt.Sprintf(format, args...))
		}
	}
	add(true, "%s", strings.TrimSpace(c.Op+" "+c.Path+" "+c.Target))
	add(c.Descriptor != 0, "fd%d", c.Descriptor)
	add(c.Descriptor == 0 && c.Path == "", "(new descriptor)")
	add(c.Op == "open-file", "%s", []string{"O_RDONLY", "O_WRONLY", "O_RDWR"}[c.Flags%4])
	add(c.Flags&unix.O_TRUNC != 0, "O_TRUNC")
	add(c.Flags&unix.O_APPEND != 0, "O_APPEND")
	add(c.Lock != "", "%s", c.Lock)
	add(c.Shared, "shared")
	add(c.Wait, "waiting")
	add(c.Op == "truncate", "to %d", c.Offset)
	add(c.Op == "append", "%d bytes", c.Length)
	add(c.Op == "append" && c.located, "at %d", c.Offset)
	add(c.Op != "append" && c.Length != 0 && c.Length != wholeFile, "[%d,%d)", c.Offset, c.end())
	add(c.writes(), "of value %d", c.Value)
	add(c.Op == "mkdir", "as directory %d", c.Value)
	add(c.Errno != 0, "-> %s", errorName(c.Errno))
	if c.End != 0 && c.Errno == 0 {
		add(c.Inode.IsDir, "-> directory %d", c.Inode.Number)
		add(c.Inode.exists() && !c.Inode.IsDir, "-> file %d, nlink %d", c.Inode.Number, c.Links)
		add(c.Op == "fstat", "-> size %d", c.Size)
		add(c.reads(), "->")
		offset := c.Offset
		for i, run := range c.Data {
			add(i < 4 || i >= len(c.Data)-4, "[%d,%d)=%d", offset, offset+run.Length, run.Value)
			add(i == 4 && len(c.Data) > 8, "...")
			offset += run.Length
		}
		add(c.reads() && offset < c.end(), "EOF")
	}
	return strings.Join(words, " ")
}

// A History has the completed calls of one round, in the order of their start.
type History []*Call

func byStart(a, b *Call) int { return cmp.Compare(a.Start, b.Start) }

func (h History) filter(keep func(*Call) bool) History {
	return slices.DeleteFunc(slices.Clone(h), func(c *Call) bool { return !keep(c) })
}

func (h History) any(match func(*Call) bool) bool { return slices.ContainsFunc(h, match) }

// format prints one call per line, with its times in milliseconds after `origin`, and marks `culprit`.
func (h History) format(origin int64, culprit *Call) string {
	var text strings.Builder
	ms := func(t int64) float64 { return float64(t-origin) / 1e6 }
	for _, c := range h {
		mark := "  "
		if c == culprit {
			mark = "=>"
		}
		fmt.Fprintf(&text, "%s %8.3f %8.3f  %s  %s", mark, ms(c.Start), ms(c.End), c.process(), c)
		if c.synced > c.End {
			fmt.Fprintf(&text, ", synced at %.3f", ms(c.synced))
		}
		text.WriteString("\n")
	}
	return text.String()
}
