package main

import (
	"hash/maphash"
	"maps"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sys/unix"
)

// An entry is what one of `names` refers to, and its child if it is a directory.
type entry struct{ inode, child Inode }

type tree [len(names)]entry

// seen has the entries that a call may have found under its Path and its Target.
type seen struct{ sources, targets []entry }

type nameState struct {
	tree tree
	// The open directories by their "opendir", the changes that have resolved their Path, and the observations in
	// progress that no state has explained yet. States share this map.
	pending map[*Call]seen
}

// A change is one step, `act`. A link, and a change of a child, first has a step `resolve`.
//
// A call that changes nothing is not a step that Porcupine has to place, because trying each subset of nine such calls
// takes too long. The model instead watches for a state that explains it, between the instants `begin` and `end`.
type nameStep struct {
	call *Call
	kind int
}

const (
	act = iota
	resolve
	begin
	end
)

var hashSeed = maphash.MakeSeed()

var nameModel = porcupine.Model{
	Init: func() any { return nameState{pending: map[*Call]seen{}} },
	Step: func(state, input, _ any) (bool, any) {
		s := state.(nameState)
		ok := s.step(input.(nameStep))
		return ok, s
	},
	Equal: func(a, b any) bool {
		return a.(nameState).tree == b.(nameState).tree &&
			maps.EqualFunc(a.(nameState).pending, b.(nameState).pending, func(a, b seen) bool {
				return slices.Equal(a.sources, b.sources) && slices.Equal(a.targets, b.targets)
			})
	},
	Hash: func(state any) uint64 {
		hash := maphash.Comparable(hashSeed, state.(nameState).tree)
		for c := range state.(nameState).pending {
			hash ^= maphash.Comparable(hashSeed, c)
		}
		return hash
	},
}

func (k *checker) checkNames(h History) *Violation {
	changes := h.filter(func(c *Call) bool { return !c.observes() && !c.is("opendir", "closedir") })
	opendirs := map[int]*Call{}
	var history steps
	for _, c := range h {
		if c.Op == "opendir" {
			opendirs[c.Descriptor] = c
		} else {
			c.opendir = opendirs[c.Descriptor]
		}
		concurrent := changes.filter(func(other *Call) bool { return other.overlaps(c.Start, c.End) })
		c.quiet = len(concurrent) == 0
		since := visibleSince(c, changes)
		switch {
		case c.Errno == unix.ESTALE && mayBeStale(c, h, changes):
			k.counts["ESTALE"]++
		case c.Errno == unix.EIO && c.opendir != nil && wasTakenForRemoved(c, changes):
			k.counts["ESTALE"]++
		case c.Op == "link" && c.Errno == unix.ENOENT && concurrent.any(func(other *Call) bool {
			return other.mount() == c.mount() && other.is("unlink", "rename")
		}): // The kernel can count the removal of another name of the file twice.
		case c.observes():
			history.add(c, since, since, nameStep{c, begin})
			history.add(c, c.End, c.End, nameStep{c, end})
		case c.resolvesFirst():
			history.add(c, since, c.End, nameStep{c, resolve})
			history.add(c, c.Start, c.End, nameStep{c, act})
		case c.is("create", "opendir"): // These may be mere lookups.
			history.add(c, since, c.End, nameStep{c, act})
		default:
			history.add(c, c.Start, c.End, nameStep{c, act})
		}
	}
	culprit := k.search(nameModel, history)
	if culprit == nil {
		return nil
	}
	v := explain(nameModel, history, culprit, "no order of the namespace operations explains the marked result")
	v.related = v.related.filter(func(c *Call) bool { return mayShareName(c, culprit) })
	return v
}

// mayBeStale reports whether another mount removes or moves an operand during the call. An earlier move also counts
// if the kernel can fail to move its own entries in one attempt: another process is active, or there are two operands.
func mayBeStale(c *Call, h, changes History) bool {
	busy := c.Target != "" || h.any(func(other *Call) bool {
		return other != c && other.mount() == c.mount() && other.overlaps(c.Start, c.End)
	})
	return changes.any(func(other *Call) bool {
		races := other.overlaps(c.Start, c.End) && (other.renames() || other.is("unlink", "rmdir"))
		precedes := other.Start <= c.End && other.renames()
		return other.mount() != c.mount() && mayShareName(c, other) && (races || (precedes && busy))
	})
}

// wasTakenForRemoved reports whether the call's mount may have removed or replaced a name at the moment when another
// mount moved the call's open directory away from it. The kernel cannot use that descriptor again.
func wasTakenForRemoved(c *Call, changes History) bool {
	return changes.any(func(own *Call) bool {
		return own.mount() == c.mount() && own.is("rmdir", "rename") && own.overlaps(c.opendir.Start, c.End) &&
			changes.any(func(other *Call) bool {
				return other.mount() != c.mount() && other.renames() && other.overlaps(own.Start, own.End)
			})
	})
}

// indexOf returns the index in `names` of a path or of its parent, or -1.
func indexOf(path string) int { return slices.Index(names[:], strings.TrimSuffix(path, "/"+childName)) }

func mayShareName(a, b *Call) bool {
	return a.opendir != nil || b.opendir != nil ||
		slices.ContainsFunc([]int{indexOf(a.Path), indexOf(a.Target)}, func(i int) bool {
			return i >= 0 && (i == indexOf(b.Path) || i == indexOf(b.Target))
		})
}

func (c *Call) resolvesFirst() bool {
	return c.opendir == nil && (c.Op == "link" || strings.HasSuffix(c.Path, "/"+childName))
}

// step applies a step, and reports whether it is possible in this state.
func (s *nameState) step(step nameStep) bool {
	c := step.call
	if step.kind == end {
		_, unexplained := s.pending[c]
		return !unexplained
	}
	s.pending = maps.Clone(s.pending)
	switch {
	case step.kind == begin:
		s.pending[c] = seen{}
	case step.kind == resolve:
		s.pending[c] = s.tree.see(c, seen{})
		return true
	case c.Op == "closedir":
		delete(s.pending, c.opendir)
	case c.Op == "opendir":
		s.pending[c] = s.tree.see(c, seen{})
		if !s.tree[indexOf(c.Path)].inode.IsDir {
			return false
		}
	default:
		if !s.tree.applyToAny(c, s.resolved(c)) {
			return false
		}
		delete(s.pending, c)
	}
	for c, earlier := range s.pending {
		if scratch := s.tree; c.observes() {
			if s.pending[c] = s.tree.see(c, earlier); scratch.applyToAny(c, s.resolved(c)) {
				delete(s.pending, c)
			}
		}
	}
	return true
}

func (s *nameState) resolved(c *Call) seen {
	if c.opendir != nil {
		return s.pending[c.opendir]
	}
	return s.pending[c]
}

// see adds the current entries of a call's names to those that it has seen earlier.
func (t *tree) see(c *Call, earlier seen) seen {
	add := func(entries []entry, path string) []entry {
		if i := indexOf(path); i >= 0 && !slices.Contains(entries, t[i]) {
			return append(slices.Clip(entries), t[i])
		}
		return entries
	}
	return seen{add(earlier.sources, c.Path), add(earlier.targets, c.Target)}
}

// applyToAny applies a call, and reports whether its result is possible with any of the entries that it has resolved.
func (t *tree) applyToAny(c *Call, resolved seen) bool {
	if c.renames() && c.Errno == 0 {
		return t.rename(c)
	}
	if !c.renames() && !c.resolvesFirst() && c.opendir == nil {
		e := &t[indexOf(c.Path)]
		return t.apply(c, &e.inode, e.child)
	}
	return slices.ContainsFunc(resolved.sources, func(source entry) bool {
		switch {
		case c.renames():
			return slices.ContainsFunc(resolved.targets, func(target entry) bool {
				return c.Errno == renameError(c.Op, source, target)
			})
		case !source.inode.exists():
			return c.Errno == unix.ENOENT
		case c.Op == "link":
			return t.link(c, source.inode)
		case !source.inode.IsDir:
			return c.Errno == unix.ENOTDIR
		}
		for i := range t {
			if t[i].inode == source.inode {
				return t.apply(c, &t[i].child, Inode{})
			}
		}
		// The directory has been removed. As on NFS, its descriptors are stale.
		return c.Errno == unix.ENOENT || (c.Errno == unix.ESTALE && c.opendir != nil)
	})
}

// apply applies a call on one name, which refers to *at. A call that has failed changes nothing.
func (t *tree) apply(c *Call, at *Inode, child Inode) bool {
	switch {
	case at.exists() && c.is("mkdir", "create-exclusive"):
		return c.Errno == unix.EEXIST
	case !at.exists() && !c.is("mkdir", "create", "create-exclusive"):
		return c.Errno == unix.ENOENT
	case at.IsDir && c.is("unlink", "open", "create"):
		return c.Errno == unix.EISDIR
	case !at.IsDir && c.is("rmdir", "opendir"):
		return c.Errno == unix.ENOTDIR
	case child.exists() && c.Op == "rmdir":
		return c.Errno == unix.ENOTEMPTY
	case c.Errno != 0:
		return false
	case c.is("unlink", "rmdir"):
		*at = Inode{}
	case c.Op == "mkdir":
		*at = Inode{Number: uint64(c.Value), IsDir: true}
	case !at.exists():
		*at = c.Inode
		return !at.IsDir && t.links(*at) == 1
	default:
		return c.Inode == *at && (at.IsDir || !c.quiet || c.Links == t.links(*at))
	}
	return true
}

func (t *tree) links(file Inode) (n int) {
	for _, e := range t {
		if e.inode == file || e.child == file {
			n++
		}
	}
	return n
}

func (t *tree) link(c *Call, file Inode) bool {
	switch target := &t[indexOf(c.Target)].inode; {
	case target.exists():
		return c.Errno == unix.EEXIST
	case file.IsDir:
		return c.Errno == unix.EPERM
	case c.Errno != 0: // If the file has lost its last name since the call resolved it, the call may fail or not.
		return c.Errno == unix.ENOENT && t.links(file) == 0
	default:
		*target = file
		return true
	}
}

// rename applies a rename that has succeeded.
func (t *tree) rename(c *Call) bool {
	source, target := &t[indexOf(c.Path)], &t[indexOf(c.Target)]
	if renameError(c.Op, *source, *target) != 0 {
		return false
	}
	if c.Op == "rename-exchange" {
		*source, *target = *target, *source
	} else if source.inode != target.inode { // POSIX leaves two links to one file alone.
		*source, *target = entry{}, *source
	}
	return true
}

func renameError(op string, source, target entry) unix.Errno {
	switch {
	case !source.inode.exists(), op == "rename-exchange" && !target.inode.exists():
		return unix.ENOENT
	case op == "rename-exchange", !target.inode.exists():
		return 0
	case op == "rename-noreplace":
		return unix.EEXIST
	case source.inode.IsDir && !target.inode.IsDir:
		return unix.ENOTDIR
	case !source.inode.IsDir && target.inode.IsDir:
		return unix.EISDIR
	case target.child.exists():
		return unix.ENOTEMPTY
	}
	return 0
}
