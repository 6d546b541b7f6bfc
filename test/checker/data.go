package main

import (
	"fmt"
	"hash/maphash"
	"math"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sys/unix"
)

// Reads and writes need not be atomic, so each byte of the file is checked as a register of its own.
// Its value is 0 to 255, or one of these:
const (
	absent  = 256 // The byte is beyond the end of the file.
	present = 257 // As an observation, anything but absent. As a change, it turns absent into 0.
)

// A byteStep is the part of a call that concerns one byte.
type byteStep struct {
	call  *Call
	kind  int
	value int
}

const (
	observe  = iota // The call's mount has the value.
	buffer          // The change becomes visible on the call's mount.
	publish         // The call's buffered change becomes visible on all mounts, unless it already is.
	truncate        // The byte becomes absent or present on all mounts.
	extend          // The byte is absent, and gets the value on all mounts.
)

type byteState struct {
	shared int
	// The changes that only their own mount sees, oldest first. Each is two bytes: the Value of the call, and
	// again that Value or, if the change is `present`, 0. A mount may publish its oldest change at any time.
	buffered [mounts]string
}

func changed(old int, change byte) int {
	if change == 0 && old != absent {
		return old
	}
	return int(change)
}

func satisfies(value, observed int) bool {
	return value == observed || (observed == present && value != absent)
}

func (s byteState) valueOn(mount int) int {
	value := s.shared
	for i := 1; i < len(s.buffered[mount]); i += 2 {
		value = changed(value, s.buffered[mount][i])
	}
	return value
}

// mayBecome returns false if no mount has the value, and no order of publishing can produce it.
func (s byteState) mayBecome(value int) bool {
	if value == s.shared || value == present || (value == 0 && s.shared == absent) {
		return true
	}
	return value != 0 && value != absent && slices.ContainsFunc(s.buffered[:], func(changes string) bool {
		return strings.IndexByte(changes, byte(value)) >= 0
	})
}

// publishUntil returns the first states that satisfy `goal` as the mounts publish their changes, in every order.
func (s byteState) publishUntil(goal func(byteState) bool) (found []any) {
	queued := map[byteState]bool{}
	for queue, i := []byteState{s}, 0; i < len(queue); i++ {
		if goal(queue[i]) {
			found = append(found, queue[i])
			continue
		}
		for mount, changes := range queue[i].buffered {
			if next := queue[i]; changes != "" {
				next.shared, next.buffered[mount] = changed(next.shared, changes[1]), changes[2:]
				if !queued[next] {
					queue, queued[next] = append(queue, next), true
				}
			}
		}
	}
	return found
}

func stepByte(state, input, _ any) []any {
	s, step := state.(byteState), input.(byteStep)
	mount := step.call.mount()
	switch step.kind {
	case observe:
		if !s.mayBecome(step.value) {
			return nil // This only saves trying every order.
		}
		return s.publishUntil(func(s byteState) bool { return satisfies(s.valueOn(mount), step.value) })
	case buffer:
		change := []byte{step.call.Value, step.call.Value}
		if step.value == present {
			change[1] = 0
		}
		s.buffered[mount] += string(change)
	case publish:
		index := func(s byteState) int { return strings.IndexByte(s.buffered[mount], step.call.Value) }
		if step.value != present {
			return s.publishUntil(func(s byteState) bool { return index(s) < 0 })
		}
		// A write beyond the byte does not publish what other processes have written to the byte.
		if i := index(s); i >= 0 {
			s.shared, s.buffered[mount] = changed(s.shared, 0), s.buffered[mount][:i]+s.buffered[mount][i+2:]
		}
	case truncate:
		if step.value == present {
			s.shared = changed(s.shared, 0)
			break
		}
		// Other mounts may have published any of their changes first.
		var states []any
		s.buffered[mount] = ""
		s.publishUntil(func(s byteState) bool {
			s.shared = absent
			states = append(states, s)
			return false
		})
		return states
	case extend:
		if s.valueOn(mount) != absent {
			return nil
		}
		s.shared = step.value
	}
	return []any{s}
}

var byteModel = (&porcupine.NondeterministicModel{
	Init: func() []any { return []any{byteState{shared: absent}} },
	Step: stepByte,
	Hash: func(state any) uint64 { return maphash.Comparable(hashSeed, state.(byteState)) },
}).ToModel()

// A fileHistory is a history with what can be derived from it about each write.
type fileHistory struct {
	calls, truncations, changes History
	// When each mount first had unsynced stores during another mount's truncation. It may fail from then on.
	atRisk [mounts]int64
	// The writes that may have been lost, or whose offset is unknown. The model has no steps for them, and none for
	// the observations that they would explain.
	uncertain History
}

func (k *checker) checkData(h History) *Violation {
	setSyncTimes(h)
	f := fileHistory{calls: h, truncations: h.filter((*Call).truncates)}
	f.changes = h.filter(func(c *Call) bool { return c.writes() || c.truncates() })
	for mount := range mounts {
		f.atRisk[mount] = math.MaxInt64
	}
	for _, c := range h {
		if c.Op == "store" && f.truncatedDuring(c, func(t *Call) bool { return t.mount() != c.mount() }) {
			f.atRisk[c.mount()] = min(f.atRisk[c.mount()], c.Start)
		}
	}
	// Rarely, a mount cannot tell which bytes of a mapped page it has changed, although nothing was truncated.
	for _, c := range h.filter(func(c *Call) bool { return c.Errno == unix.EIO }) {
		stores := h.filter(func(s *Call) bool { return s.Op == "store" && s.mount() == c.mount() && s.Start <= c.End })
		if c.End < f.atRisk[c.mount()] && len(stores) > 0 &&
			f.changes.any(func(w *Call) bool { return w.mount() != c.mount() && w.Start <= c.End }) {
			f.atRisk[c.mount()] = stores[0].Start
			k.counts["failed merges"]++
		}
	}
	for _, c := range h {
		if c.Errno != 0 && !isRefusedLock(c) {
			if !f.permitsError(c) {
				related := h.filter(func(other *Call) bool { return other == c || slices.Contains(f.changes, other) })
				return &Violation{reason: "the marked call must not fail", culprit: c, related: related}
			}
			k.counts[errorName(c.Errno)]++
		}
	}
	for _, c := range h.filter((*Call).writes) {
		k.counts["writes"]++
		if f.mayBeLost(c) {
			f.uncertain = append(f.uncertain, c)
		} else if c.Op == "append" && !f.locate(c) {
			if read := f.mustShow(c); read != nil {
				const reason = "the marked read lacks all or part of the append"
				return &Violation{reason: reason, culprit: read, related: History{c, read}}
			}
			f.uncertain = append(f.uncertain, c)
		}
	}
	k.counts["unchecked writes"] += len(f.uncertain)
	return k.checkBytes(&f)
}

// checkBytes returns the earliest violation, because later ones may only be its consequences.
func (k *checker) checkBytes(f *fileHistory) *Violation {
	var culprit *Call
	var at int
	for _, offset := range f.distinctOffsets() {
		if c := k.search(byteModel, f.stepsAt(offset)); c != nil && (culprit == nil || c.End < culprit.End) {
			culprit, at = c, offset
		}
	}
	if culprit == nil {
		return nil
	}
	reason := fmt.Sprintf("no order of the calls explains what the marked call finds at byte %d", at)
	v := explain(byteModel, f.stepsAt(at), culprit, reason)
	if value := culprit.byteAt(at); value != 0 && value != absent {
		// Writes that merely extend the file beyond the byte do not matter.
		v.related, v.value = v.related.filter(func(c *Call) bool { return !c.writes() || c.Offset <= at }), byte(value)
	} else if culprit.reads() {
		v.resizeRace = f.truncations.any(func(t *Call) bool {
			return t.mount() != culprit.mount() && t.overlaps(culprit.Start-truncationLag, culprit.End)
		})
	}
	return v
}

// setSyncTimes finds the next close, fsync, msync or release of an exclusive lock on the descriptor of each write.
func setSyncTimes(h History) {
	unsynced, locked := map[int]History{}, map[int]bool{}
	for _, c := range h {
		switch d := c.Descriptor; {
		case c.is("pwrite", "store"):
			unsynced[d] = append(unsynced[d], c)
		case c.Op == "lock":
			locked[d] = c.Errno == 0 && !c.Shared
		case c.is("close", "fsync", "msync") || (c.Op == "unlock" && locked[d]):
			// The kernel does not write the pages of a mapping back for an unlock.
			remains := func(write *Call) bool { return c.Op == "unlock" && write.Op == "store" }
			for _, write := range unsynced[d] {
				if !remains(write) {
					write.synced = c.End
				}
			}
			unsynced[d] = unsynced[d].filter(remains)
		}
	}
}

// truncatedDuring reports whether a matching truncation overlaps a call, or the time until it is synced.
func (f *fileHistory) truncatedDuring(c *Call, match func(t *Call) bool) bool {
	return f.truncations.any(func(t *Call) bool { return t.overlaps(c.Start, max(c.End, c.synced)) && match(t) })
}

func (f *fileHistory) permitsError(c *Call) bool {
	followsTruncation := f.truncations.any(func(t *Call) bool { return t.overlaps(c.Start-truncationLag, max(c.End, c.synced)) })
	switch c.Errno {
	case unix.EIO:
		return c.End >= f.atRisk[c.mount()]
	case unix.EINTR:
		return c.reads() && followsTruncation
	case sigbus:
		// fstat can report the size of a write on any mount before the kernel has extended the file.
		extends := func(w *Call) bool { return w.Start <= c.End && c.Start <= max(w.End, w.synced) }
		return followsTruncation || f.changes.any(extends) || f.mayHaveFailed(c)
	}
	return false
}

// mayHaveFailed reports whether the call's mount lost writes in this round, possibly before the call was synced.
func (f *fileHistory) mayHaveFailed(c *Call) bool {
	return max(c.End, c.synced) >= f.atRisk[c.mount()] &&
		f.calls.any(func(other *Call) bool { return other.mount() == c.mount() && other.Errno == unix.EIO })
}

func (f *fileHistory) mayBeLost(write *Call) bool {
	// A write takes effect until it returns, so it can overwrite a store even if a read has already shown its data.
	overwritten := write.Op == "store" && f.changes.any(func(w *Call) bool {
		return w.Op == "pwrite" && w.mount() == write.mount() && w.overlaps(write.Start, write.End) &&
			w.Offset < write.end() && write.Offset < w.end()
	})
	// A store beyond the end of the file is undefined.
	return write.Errno != 0 || overwritten || f.mayHaveFailed(write) ||
		(write.Op == "store" && f.truncatedDuring(write, func(t *Call) bool { return t.Offset < write.end() }))
}

// locate sets the offset of an append from a read that shows all of it. The writer's file position is unreliable.
func (f *fileHistory) locate(write *Call) bool {
	for _, read := range f.calls {
		offset := read.Offset
		for _, run := range read.Data {
			if run == (Run{write.Value, write.Length}) {
				write.Offset, write.located = offset, true
				return true
			}
			offset += run.Length
		}
	}
	return false
}

// mustShow returns a read of the whole file that follows an append, before anything can have destroyed it, or nil.
func (f *fileHistory) mustShow(write *Call) *Call {
	for _, read := range f.calls {
		if read.Length == wholeFile && read.Errno == 0 && read.Start > write.End && !f.changes.any(func(c *Call) bool {
			return c.Op != "append" && c.Start <= read.End && max(c.End, c.synced) >= write.Start
		}) {
			return read
		}
	}
	return nil
}

// distinctOffsets returns the first byte of each range whose bytes all have the same history.
func (f *fileHistory) distinctOffsets() []int {
	var offsets []int
	for _, c := range f.calls {
		if c.truncates() {
			offsets = append(offsets, c.Offset, endOfPage(c.Offset))
		} else if c.reads() || c.writes() || c.Op == "fstat" {
			offsets = append(offsets, c.Offset, c.end(), c.Size)
		}
		offset := c.Offset
		for _, run := range c.Data {
			offset += run.Length
			offsets = append(offsets, offset)
		}
	}
	slices.Sort(offsets)
	return slices.Compact(offsets)
}

func endOfPage(offset int) int { return (offset + pageSize - 1) / pageSize * pageSize }

func (f *fileHistory) stepsAt(offset int) (history steps) {
	presence := func(size int) int {
		if offset < size {
			return present
		}
		return absent
	}
	var observations steps
	for _, c := range f.calls {
		observed := -1
		switch covers := c.Offset <= offset && offset < c.end(); {
		case c.Errno != 0 || slices.Contains(f.uncertain, c):
		case c.truncates():
			history.add(c, c.Start, c.End, byteStep{c, truncate, presence(c.Offset)})
		case c.Op == "append" && covers:
			history.add(c, c.Start, c.End, byteStep{c, extend, int(c.Value)})
		case c.Op == "append" && offset < c.Offset:
			observed = present
		case (c.is("pwrite", "store") && covers) || (c.Op == "pwrite" && offset < c.Offset):
			value := present
			if covers {
				value = int(c.Value)
			}
			history.add(c, c.Start, c.End, byteStep{c, buffer, value})
			history.add(c, c.synced+1, c.synced+1, byteStep{c, publish, value})
		case c.Op == "fstat":
			observed = presence(c.Size)
		case c.reads() && covers:
			observed = c.byteAt(offset)
		}
		if observed >= 0 && !f.excuses(c, offset, observed) {
			observations.add(c, f.visibleSince(c), c.End, byteStep{c, observe, observed})
		}
	}
	// The search is exponential in the number of concurrent steps, so leave out what a shorter observation implies.
	for _, long := range observations {
		if !slices.ContainsFunc(observations, func(short porcupine.Operation) bool {
			if short.Call < long.Call || short.Return >= long.Return {
				return false
			}
			a, b := short.Input.(byteStep), long.Input.(byteStep)
			return a.call.mount() == b.call.mount() && satisfies(a.value, b.value)
		}) {
			history = append(history, long)
		}
	}
	return history
}

// visibleSince returns the earliest time whose state a read may observe. sendfile and mappings send no request, so
// they need not show a change of another mount before it is synced, even if a third mount has already seen it.
func (f *fileHistory) visibleSince(c *Call) int64 {
	since := visibleSince(c, f.changes)
	for _, change := range f.changes {
		if c.is("sendfile", "mmap") && change.mount() != c.mount() && c.Start <= max(change.End, change.synced) {
			since = min(since, change.Start)
		}
	}
	return since
}

// The time in nanoseconds for which a kernel may not have applied a truncation.
const truncationLag = 200e6

// racesWithSeveralMounts reports whether a read follows one mount's truncation closely, and overlaps that of another.
func (f *fileHistory) racesWithSeveralMounts(c *Call) bool {
	return f.truncatedDuring(c, func(t *Call) bool {
		return f.truncations.any(func(u *Call) bool {
			return u.mount() != t.mount() && u.overlaps(c.Start-truncationLag, c.End)
		})
	})
}

// excuses reports whether an observation is permitted in any state of the model.
func (f *fileHistory) excuses(c *Call, offset, value int) bool {
	// As on ext4, a truncation clears the rest of its page while a read may be copying it. A mapping also has zeros
	// after the end of the file in whichever page becomes the last one.
	if value == 0 && f.truncatedDuring(c, func(t *Call) bool {
		return t.Offset <= offset && (offset < endOfPage(t.Offset) || c.Op == "mmap")
	}) {
		return true
	}
	// The kernel can ignore the size that a reply reports, if another truncation interferes. The mount logs that risk.
	if (value == 0 || value == absent) && f.racesWithSeveralMounts(c) {
		return true
	}
	// The kernel applies a truncation to its own size late, and sendfile does not ask for the size again.
	// That size is too small after a concurrent write, and too large after another mount's concurrent truncation.
	if c.Op == "sendfile" && (value == absent || value == 0) && f.truncations.any(func(t *Call) bool {
		return t.mount() == c.mount() && t.Start <= c.End && f.changes.any(func(w *Call) bool {
			if value == 0 && !(w.truncates() && w.mount() != t.mount() && w.Offset <= offset && offset < t.Offset) {
				return false
			}
			return w != t && t.overlaps(w.Start, max(w.End, w.synced)) && !f.changes.any(func(later *Call) bool {
				return later.truncates() && later.Start > t.End && later.End < c.Start
			})
		})
	}) {
		return true
	}
	return f.uncertain.any(func(write *Call) bool {
		extends := write.Op != "append" && offset < write.end()
		return write.Start <= c.End && (value == int(write.Value) || value == present || (value == 0 && extends))
	})
}

func (c *Call) byteAt(offset int) int {
	offset -= c.Offset
	for _, run := range c.Data {
		if offset -= run.Length; offset < 0 {
			return int(run.Value)
		}
	}
	return absent
}
