package main

import (
	"bytes"
	"encoding/gob"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	pollTime = 3 * time.Millisecond
	// The worker leaves a call out of the history if its descriptor failed to open, or if it would access a mapping
	// beyond the end of the file.
	skipped = unix.ECANCELED
)

// A Script is what one worker does in one burst.
type Script struct {
	Prefix string // Turns a Call.Path into a path on the worker's mount.
	Calls  []Call
}

type descriptor struct {
	fd      int
	mapping []byte // Lasts from its first use until the descriptor is closed.
}

type worker struct {
	prefix      string
	descriptors map[int]*descriptor
	buffer      []byte
	sink        int // The target of sendfile. A pipe or a socket would refer to the pages instead of copying them.
}

// runWorker executes the scripts from standard input, and writes the completed calls to standard output.
func runWorker() error {
	runtime.LockOSThread() // A mount sees the id of the calling thread.
	debug.SetPanicOnFault(true)
	unix.Umask(0)
	sink, err := unix.MemfdCreate("sink", 0)
	if err != nil {
		return err
	}
	w := worker{descriptors: map[int]*descriptor{}, buffer: make([]byte, wholeFile), sink: sink}
	in, out := gob.NewDecoder(os.Stdin), gob.NewEncoder(os.Stdout)
	for {
		var script Script
		if err := in.Decode(&script); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		w.prefix = script.Prefix
		var done []Call
		for _, call := range script.Calls {
			done = append(done, w.repeat(call)...)
		}
		if err := out.Encode(slices.DeleteFunc(done, func(c Call) bool { return c.Errno == skipped })); err != nil {
			return err
		}
	}
}

func now() int64 {
	var t unix.Timespec
	unix.ClockGettime(unix.CLOCK_MONOTONIC, &t)
	return t.Nano()
}

// repeat executes a call once, or polls. Of successive equal results, it returns only the first and the last.
func (w *worker) repeat(call Call) (done []Call) {
	time.Sleep(call.Delay)
	for {
		c := call
		c.Start = now()
		if err := w.execute(&c); err != nil {
			c.Errno = err.(unix.Errno)
		}
		c.End = now()
		if n := len(done); n >= 2 && sameResult(&done[n-2], &c) && sameResult(&done[n-1], &c) {
			done = done[:n-1]
		}
		done = append(done, c)
		if !call.Poll || c.End-done[0].Start > int64(pollTime) {
			return done
		}
	}
}

func sameResult(a, b *Call) bool {
	return a.Errno == b.Errno && a.Inode == b.Inode && a.Links == b.Links && a.Size == b.Size &&
		slices.Equal(a.Data, b.Data)
}

func (w *worker) execute(c *Call) (err error) {
	defer func() {
		if problem := recover(); problem != nil {
			if _, isFault := problem.(interface{ Addr() uintptr }); !isFault {
				panic(problem)
			}
			err = sigbus
		}
	}()
	d := w.descriptors[c.Descriptor]
	switch {
	case c.Op == "opendir":
		return w.open(c.Descriptor, c.Path, unix.O_DIRECTORY)
	case c.Op == "open-file":
		return w.open(c.Descriptor, filePath, c.Flags)
	case c.Descriptor != 0 && d == nil:
		return skipped
	case c.is("close", "closedir"):
		return w.close(c.Descriptor)
	case c.Path != "" && d != nil:
		return w.executeOnName(c, d.fd, strings.TrimPrefix(c.Path, heldPath+"/"))
	case c.Path != "":
		return w.executeOnName(c, unix.AT_FDCWD, w.prefix+c.Path)
	case d != nil:
		return w.executeOnFile(c, d)
	}
	if err := w.open(0, filePath, unix.O_RDONLY); err != nil {
		return err
	}
	defer w.close(0)
	return w.executeOnFile(c, w.descriptors[0])
}

func (w *worker) open(name int, path string, flags int) error {
	fd, err := unix.Open(w.prefix+path, flags, 0)
	if err == nil {
		w.descriptors[name] = &descriptor{fd: fd}
	}
	return err
}

func (w *worker) close(name int) error {
	d := w.descriptors[name]
	delete(w.descriptors, name)
	if d.mapping != nil {
		defer unix.Munmap(d.mapping)
	}
	return unix.Close(d.fd)
}

func (w *worker) executeOnName(c *Call, dir int, path string) error {
	var stat unix.Stat_t
	defer func() {
		if c.Inode, c.Links = (Inode{Number: stat.Ino}), int(stat.Nlink); stat.Mode&unix.S_IFMT == unix.S_IFDIR {
			c.Inode = Inode{Number: uint64(stat.Mode & 0o777), IsDir: true}
		}
	}()
	open := func(flags int) error {
		fd, err := unix.Openat(dir, path, unix.O_RDWR|flags, 0o644)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		if unix.Fstat(fd, &stat) != nil {
			return unix.EBADF // An open file must stay usable, so no model permits this.
		}
		return nil
	}
	switch target := w.prefix + c.Target; c.Op {
	case "stat":
		return unix.Fstatat(dir, path, &stat, 0)
	case "open":
		return open(0)
	case "create":
		return open(unix.O_CREAT)
	case "create-exclusive":
		return open(unix.O_CREAT | unix.O_EXCL)
	case "mkdir":
		return unix.Mkdirat(dir, path, uint32(c.Value))
	case "rmdir":
		return unix.Unlinkat(dir, path, unix.AT_REMOVEDIR)
	case "unlink":
		return unix.Unlinkat(dir, path, 0)
	case "link":
		return unix.Linkat(dir, path, dir, target, 0)
	case "rename":
		return unix.Renameat(dir, path, dir, target)
	case "rename-noreplace":
		return unix.Renameat2(dir, path, dir, target, unix.RENAME_NOREPLACE)
	case "rename-exchange":
		return unix.Renameat2(dir, path, dir, target, unix.RENAME_EXCHANGE)
	}
	panic("unknown operation " + c.Op)
}

func (w *worker) executeOnFile(c *Call, d *descriptor) (err error) {
	end := c.end()
	if c.CheckSize || c.Op == "fstat" {
		var stat unix.Stat_t
		if err := unix.Fstat(d.fd, &stat); err != nil {
			return err
		}
		c.Size = int(stat.Size)
		end = min(end, c.Size)
	}
	n := 0
	switch c.Op {
	case "fstat":
	case "read":
		n, err = unix.Pread(d.fd, w.buffer[:c.Length], int64(c.Offset))
	case "sendfile":
		offset := int64(c.Offset)
		unix.Seek(w.sink, 0, io.SeekStart)
		if n, err = unix.Sendfile(w.sink, d.fd, &offset, c.Length); err == nil {
			n, err = unix.Pread(w.sink, w.buffer[:n], 0)
		}
	case "mmap": // Reads through a new mapping.
		if end <= c.Offset {
			return nil
		}
		mapping, err := unix.Mmap(d.fd, 0, end, unix.PROT_READ, unix.MAP_SHARED)
		if err != nil {
			return err
		}
		defer unix.Munmap(mapping)
		n = copy(w.buffer, mapping[c.Offset:])
	case "load", "store": // A load only maps pages. It may return old data, so its result is not recorded.
		if end < c.end() {
			return skipped
		}
		if d.mapping == nil {
			size := boundaries[len(boundaries)-1]
			if d.mapping, err = unix.Mmap(d.fd, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err != nil {
				return err
			}
		}
		if c.Op == "load" {
			copy(w.buffer, d.mapping[c.Offset:end])
			return nil
		}
		// memmove may write a byte twice, which would be two stores.
		for i := c.Offset; i < end; i++ {
			d.mapping[i] = c.Value
		}
	case "pwrite", "append":
		data := bytes.Repeat([]byte{c.Value}, c.Length)
		if c.Op == "append" {
			n, err = unix.Write(d.fd, data)
		} else {
			n, err = unix.Pwrite(d.fd, data, int64(c.Offset))
		}
		if err == nil && n < c.Length {
			return unix.EIO
		}
		return err
	case "truncate":
		return unix.Ftruncate(d.fd, int64(c.Offset))
	case "fsync":
		return unix.Fsync(d.fd)
	case "msync":
		if d.mapping == nil {
			return skipped
		}
		return unix.Msync(d.mapping, unix.MS_SYNC)
	case "lock", "unlock":
		return setLock(c, d.fd)
	default:
		panic("unknown operation " + c.Op)
	}
	for data := w.buffer[:max(n, 0)]; len(data) > 0; {
		length := 1
		for length < len(data) && data[length] == data[0] {
			length++
		}
		c.Data, data = append(c.Data, Run{data[0], length}), data[length:]
	}
	return err
}

func setLock(c *Call, fd int) error {
	how, kind := unix.LOCK_EX, unix.F_WRLCK
	if c.Op == "unlock" {
		how, kind = unix.LOCK_UN, unix.F_UNLCK
	} else if c.Shared {
		how, kind = unix.LOCK_SH, unix.F_RDLCK
	}
	command := map[string]int{"fcntl": unix.F_SETLKW, "ofd": unix.F_OFD_SETLKW}
	if !c.Wait {
		how, command = how|unix.LOCK_NB, map[string]int{"fcntl": unix.F_SETLK, "ofd": unix.F_OFD_SETLK}
	}
	if c.Lock == "flock" {
		return unix.Flock(fd, how)
	}
	lock := unix.Flock_t{Type: int16(kind), Start: int64(c.Offset), Len: int64(c.Length)}
	return unix.FcntlFlock(uintptr(fd), command[c.Lock], &lock)
}
